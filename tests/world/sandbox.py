"""Temporal's sandbox, in which tests run workflows: it rejects clocks, random numbers and files."""

from functools import cache
from unittest.mock import patch

from temporalio.worker.workflow_sandbox import SandboxedWorkflowRunner, SandboxRestrictions, _runner
from temporalio.worker.workflow_sandbox._importer import Importer
from temporalio.worker.workflow_sandbox._restrictions import RestrictionContext

# The library and the references to activities pass through: they hold no state, and the cloud's SDKs cannot
# be imported twice.
_RESTRICTIONS = SandboxRestrictions.default.with_passthrough_modules("wdrip", "activities")


def sandbox() -> SandboxedWorkflowRunner:
    """Return a runner whose workflows share their modules, as they do in the real worker.

    Temporal's own imports them again for each run, which takes as long as the rest of most tests.
    """
    return _SharedSandbox(restrictions=_RESTRICTIONS)


class _SharedSandbox(SandboxedWorkflowRunner):
    def create_instance(self, det):
        with patch.object(_runner, "Importer", lambda *_, **__: _get_importer()):
            return super().create_instance(det)


@cache
def _get_importer() -> Importer:
    return Importer(_RESTRICTIONS, RestrictionContext())
