"""The worker's validation of a file."""

from pathlib import Path

from temporalio.testing import ActivityEnvironment

from activities.create.validation import Validation
from activities.support.clients import ConfiguredClients
from wdrip.models.cluster.requests import CreateRequest
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.provider import WdripConfig


def read_config(file):
    return ClusterConfig.from_yaml(Path(file).read_text()).without_token()


def validate(file):
    """What the worker does with a request to create."""
    request = CreateRequest(config=read_config(file), provider="alibaba.acme")
    validation = Validation(ConfiguredClients(WdripConfig.load().environment))
    return ActivityEnvironment().run(validation.validate_cluster, request)
