"""The second consent of `wdrip upgrade --back`: the recovery that returns the control plane."""

import getpass

from starters.runtime.logging import log
from starters.shared.recovery import run_recovery
from wdrip.models.recovery.plan import RecoverRequest


async def offer_control_plane(name: str, date: str, *, ask: bool, wait: bool, output: str) -> int:
    """Offer the recovery from the backup of that date. Unless `ask`, leave the offer for `wdrip approve`."""
    log("the worker nodes run the old version; the control plane returns only by a recovery")
    request = RecoverRequest(date=date, requested_by=getpass.getuser())
    return await run_recovery(name, request, wait, output, ask=ask)
