"""Every command has room for a long security token, and for the configurations that releases accepted."""

import base64
import importlib
import inspect
import pkgutil
import random
import re
from collections.abc import Mapping
from urllib.parse import quote

import pytest

import wdrip.nodes
from tests.wdrip.nodes.sandbox import Sandbox
from tests.wdrip.nodes.snapshot_claims import entry
from tests.world.stocked import PACKAGE
from wdrip.models.backup.index import BackupEntry, SnapshotFacts
from wdrip.models.config.registries import Registry
from wdrip.models.package import PackageEntry
from wdrip.nodes.backup_operations import PARTS_PER_COMMAND
from wdrip.nodes.launcher import MAX_COMMAND_BYTES, MAX_TOKEN_CHARACTERS, NodeOperation, launch, render
from wdrip.nodes.operations import init_control_plane, join_worker
from wdrip.nodes.recovery_operations import prepare_restored
from wdrip.nodes.registries import configure_registries
from wdrip.nodes.repair_operations import repair_joins
from wdrip.nodes.replay import ReplayFile
from wdrip.planning.pools.spec import MAX_BYTES as MAX_POOL_BYTES

# Random, as a real token is: compression must not be able to shrink it.
_random = random.Random(1)
TOKEN = quote(base64.b64encode(_random.randbytes(MAX_TOKEN_CHARACTERS * 3 // 4)), safe="")


def signed_url() -> str:
    return (
        f"https://{'b' * 63}.oss-ap-southeast-1-internal.aliyuncs.com/wdrip/{_random.randbytes(50).hex()}"
        f"?partNumber=1&uploadId={_random.randbytes(16).hex()}&x-oss-date=20260101T000000Z&x-oss-expires=3600"
        f"&x-oss-signature-version=OSS4-HMAC-SHA256&x-oss-security-token={TOKEN}"
        f"&x-oss-credential=STS.{_random.randbytes(14).hex()}%2F20260101%2Fap-southeast-1%2Foss%2Faliyun_v4_request"
        f"&x-oss-signature={_random.randbytes(32).hex()}"
    )


def argument(parameter: inspect.Parameter) -> object:
    """A long value for a parameter of an operation. Add the type of a new parameter here."""
    if "url" in parameter.name:
        urls = {number: signed_url() for number in range(1, PARTS_PER_COMMAND + 1)}
        return {str: signed_url(), Mapping[int, str]: urls}[parameter.annotation]
    if parameter.annotation is ReplayFile:
        return ReplayFile(10**5, 2**33, _random.randbytes(32).hex(), signed_url())
    if parameter.name == "reserve_resources":
        return True
    if parameter.default is not parameter.empty:
        return parameter.default
    facts = SnapshotFacts(
        sha256=_random.randbytes(32).hex(), size=2**33, revision=10**9, total_keys=10**6, etcd_version="3.6.5"
    )
    values = {str: _random.randbytes(32).hex(), int: 2**33, bool: True, BackupEntry: entry(facts)}
    return {**values, PackageEntry: PACKAGE}[parameter.annotation]


def operations_with_urls():
    for found in pkgutil.walk_packages(wdrip.nodes.__path__, "wdrip.nodes."):
        module = importlib.import_module(found.name)
        for name, function in inspect.getmembers(module, inspect.isfunction):
            signature = inspect.signature(function)
            if (
                function.__module__ == module.__name__ != "wdrip.nodes.launcher"
                and not name.startswith("_")
                and signature.return_annotation is NodeOperation
                and any("url" in parameter or parameter == "changes" for parameter in signature.parameters)
            ):
                yield function


def test_the_search_finds_the_longest_commands():
    assert {"install_package", "take_snapshot"} <= {found.__name__ for found in operations_with_urls()}


@pytest.mark.parametrize("function", list(operations_with_urls()), ids=lambda function: function.__name__)
def test_a_command_has_room_for_a_long_token(function):
    parameters = inspect.signature(function).parameters
    command = launch(function(**{name: argument(value) for name, value in parameters.items()}), 3600)
    assert len(base64.b64encode(command.encode())) <= MAX_COMMAND_BYTES


def with_mirror(path):
    return configure_registries([Registry.model_construct(host="a.b", ca="", mirrors=(f"https://{path}",))])


@pytest.mark.parametrize(
    ("build", "characters"),
    [
        # The most that 0.4.0 could send, rounded up. A cluster with that much configuration may exist.
        pytest.param(lambda text: prepare_restored(text, "node", "endpoint"), 12_450, id="recovery"),
        pytest.param(lambda text: init_control_plane(text, "node"), 14_500, id="create"),
        pytest.param(lambda text: repair_joins(text, "v1.37.3", "10.0.0.1", ()), 15_600, id="repair"),
        pytest.param(with_mirror, 18_700, id="registries"),
        # A pool's labels, taints and flags have a limit of their own; YAML adds to it.
        pytest.param(
            lambda text: join_worker(text, "node", "name", "10.0.0.1"), 2 * MAX_POOL_BYTES, id="join"
        ),
    ],
)
def test_a_command_has_room_for_every_configuration_that_was_accepted(build, characters):
    incompressible = random.Random(1).randbytes(characters // 2).hex()
    assert len(base64.b64encode(launch(build(incompressible), 50).encode())) <= MAX_COMMAND_BYTES


def test_a_script_has_only_the_library_functions_that_it_needs():
    script = render("receive-secrets", {}, parts=("fetch", "reasons")).script
    defined = set(re.findall(r"(?m)^(\w+)\(\) \{$", script))
    # `download` calls `say`. Only unused functions call `tail_unit`.
    assert {"download", "say", "fail"} <= defined
    assert defined.isdisjoint({"fetch_archive", "fail_with_reason", "tail_unit"})


def test_a_script_keeps_its_own_functions_even_if_it_computes_their_names():
    assert "\nread_pod() {\n" in render("read-log", {}).script


def test_a_compressed_command_delivers_its_urls_and_exit_code(sandbox: Sandbox):
    urls = {f"part-{number}": signed_url() for number in range(4)}
    operation = NodeOperation("test", '#!/bin/bash\ncat "$PRIVATE/part-3"\nexit 3\n', urls)
    assert TOKEN not in launch(operation, 10)
    result = sandbox.launch(operation)
    assert result.code == 3
    assert urls["part-3"] in result.output
