"""Plans, confirms and follows a recovery, for `wdrip recover` and for the rollback of an upgrade."""

import asyncio

from temporalio.client import Client

from starters.client.cluster import request_approve, request_recover, request_withdraw
from starters.client.session import cluster_ref, load_config, open_bucket, require_record
from starters.client.settings import warn_of_pause
from starters.client.temporal import connect_with_worker
from starters.runtime.logging import log
from starters.runtime.run import DONE
from starters.view.documents import TABLES
from starters.view.follow import follow
from starters.view.offers import ask_approval, print_plan
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.cluster.reference import ClusterRef
from wdrip.models.recovery.plan import (
    ALLOW_SHARED_RESOURCES,
    ApproveRequest,
    Offer,
    RecoverRequest,
    WithdrawRequest,
)


async def run_recovery(
    name: str, request: RecoverRequest, wait: bool, output: str, *, ask: bool = True
) -> int:
    """Offer the recovery, ask for its approval, and follow it. Return the exit code.

    ask: if False, do not prompt. A recovery that still needs approval waits for `wdrip approve`.
    """
    config = load_config()
    provider = config.provider()
    client = await connect_with_worker(config)
    record = await asyncio.to_thread(lambda: require_record(open_bucket(provider), name))
    ref = cluster_ref(provider, record)
    request = request.model_copy(update=dict(ref))
    offered = await request_recover(client, request, record)
    for note in offered.notes:
        log(f"note: {note}")
    offer = offered.offer
    if offer is None:
        raise InvalidInput("--name", f"there is nothing to recover {name} from", "see `wdrip get -r backup`")
    print_plan(
        offer.plan, output, approved=bool(offer.approved_by), deletes_volumes=request.delete_local_volumes
    )
    warn_of_pause(record)
    if request.consented and not offer.approved_by:
        flag = f" {ALLOW_SHARED_RESOURCES}" if request.allow_shared_resources else ""
        raise PermanentError(
            "--yes covers only the state that was asked for, so the recovery has not begun; "
            f"`wdrip approve -n {name}{flag}` shows the doubt again, and asks"
        )
    if not request.consented and not ask:
        log(f"the recovery waits for approval:  [ wdrip approve {name} ]")
        return DONE
    if not request.consented and not await _ask_and_decide(client, name, ref, request, offer):
        log("nothing was changed")
        return DONE
    log(f"watch the recovery with command:  [ wdrip watch --name {name} ]")
    if not wait:
        return DONE
    return await follow(client, name, ref, provider, on_stderr=output not in TABLES)


async def _ask_and_decide(
    client: Client, name: str, ref: ClusterRef, request: RecoverRequest, offer: Offer
) -> bool:
    """Ask the user, then approve or withdraw the offer. Return True if it is approved.

    Withdraws it and raises InvalidInput if two clusters would share cloud resources without permission.
    """
    refusal = offer.plan.check_sharing(allowed=request.allow_shared_resources)
    if refusal or not ask_approval(offer, ref):
        await request_withdraw(client, name, WithdrawRequest(offered=offer.at, **dict(ref)))
        if refusal:
            raise refusal
        return False
    approval = ApproveRequest(
        offered=offer.at,
        restores=offer.plan.backup.date,
        allow_shared_resources=request.allow_shared_resources,
        delete_local_volumes=request.delete_local_volumes,
        approved_by=request.requested_by,
        **dict(ref),
    )
    for note in (await request_approve(client, name, approval)).notes:
        log(f"note: {note}")
    return True
