"""`wdrip release`: consent to the loss of the local data for which machines are held."""

import asyncio
import getpass

import click

from starters.runtime.logging import log
from starters.runtime.run import DONE, make_main
from starters.runtime.terminal import require_terminal
from starters.shared.local_data import confirm_loss
from starters.shared.options import complete_names, context_option
from wdrip.errors import InvalidInput
from wdrip.process_exit import exit_process


@click.command(name="release")
@click.argument("name", metavar="NAME", shell_complete=complete_names)
@click.argument("machines", metavar="MACHINE...", nargs=-1, required=True)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation: naming the machines is the consent.")
@context_option
def command(name: str, machines: tuple[str, ...], yes: bool) -> int:
    """Allow the deletion of machines with their local data.

    MACHINE is an instance id or a Node's name. Names the data, and asks. A held machine is then deleted; any
    other stays until it is to be removed. This needs neither the Node nor the API server.
    """
    from wdrip.models.cluster.local_data import MAX_NAMED_MACHINES

    if len(machines) > MAX_NAMED_MACHINES:
        problem = f"{len(machines)} machines are named"
        raise InvalidInput("MACHINE", problem, f"name at most {MAX_NAMED_MACHINES} at a time")
    require_terminal(yes)
    return asyncio.run(_release(name, list(machines), yes=yes))


async def _release(name: str, machines: list[str], *, yes: bool) -> int:
    from starters.client.cluster import request_local_data, request_release
    from starters.client.session import cluster_ref, load_config, open_bucket, require_running
    from starters.client.temporal import connect_with_worker
    from wdrip import names
    from wdrip.models.cluster.local_data import ReleaseRequest

    config = load_config()
    provider = config.provider()
    client = await connect_with_worker(config)
    record = await asyncio.to_thread(lambda: require_running(open_bucket(provider), name))
    ref, listed = cluster_ref(provider, record), ", ".join(machines)
    losses = (await request_local_data(client, ref, record, machines)).losses
    if not losses:
        log(f"note: wdrip finds no local data on {listed}")
    if yes:
        for loss in losses:
            log(f"warning: lost with {loss}")
    elif not confirm_loss(f"Allow the deletion of {listed}, with any data written later?", losses):
        log("nothing was changed")
        return DONE
    request = ReleaseRequest(machines=machines, requested_by=getpass.getuser(), **dict(ref))
    for note in (await request_release(client, request, record)).notes:
        log(f"note: {note}")
    log(f"released {listed}; the consent is the ECS tag {names.TAG_DELETE_LOCAL_VOLUMES}=true")
    log(f"watch it with command:  [ wdrip watch --name {name} ]")
    return DONE


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
