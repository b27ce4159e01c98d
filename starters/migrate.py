"""`wdrip migrate`: take over the clusters of wdrip 0.2.0."""

import asyncio

import click

from starters.runtime.logging import log
from starters.runtime.run import DONE, FAILED, make_main
from starters.shared.options import context_option, name_argument
from wdrip.errors import WdripError
from wdrip.process_exit import exit_process


@click.command(name="migrate")
@name_argument(required=False, help="Migrate only this cluster; by default all of the context.")
@context_option
def command(name: str | None) -> int:
    """Take over the clusters of a version of wdrip that is too old for `wdrip rollout`.

    Only an upgrade from before 0.3.0 needs this. Stop the old workers and start a new one first. Each
    cluster's workflow is replaced, and keeps its state. No machine and nothing in a cluster is changed. It is
    safe to repeat.
    """
    return asyncio.run(_migrate(name))


async def _migrate(name: str | None) -> int:
    from starters.client import session
    from starters.client.migrate import await_unversioned_workers_stopped, migrate_cluster
    from starters.client.temporal import connect_with_worker, translate_rpc_errors

    config = session.load_config()
    client = await connect_with_worker(config)
    await await_unversioned_workers_stopped(client)
    provider = config.provider()
    records, not_understood = await asyncio.to_thread(
        lambda: session.list_records(session.open_bucket(provider))
    )
    # The state is read from the workflow's history, so the name of an unreadable entry is enough.
    by_name = {**dict.fromkeys(not_understood), **{record.name: record for record in records}}
    chosen = [cluster for cluster in sorted(by_name) if name in (None, cluster)]
    if name is not None and not chosen:
        raise session.no_such_cluster(name)
    code = DONE
    for cluster in chosen:
        try:
            record = by_name[cluster]
            expected = session.cluster_ref(provider, record) if record else session.context_ref(provider)
            with translate_rpc_errors():
                message = await migrate_cluster(client, cluster, expected, record)
            log(f"{cluster}: {message}")
        except WdripError as error:
            log(f"{cluster}: not migrated: {error}")
            code = FAILED
    return code


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
