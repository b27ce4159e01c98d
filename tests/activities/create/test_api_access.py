"""Whether the worker reaches the load balancer, and the API server behind it."""

import socket
from types import SimpleNamespace

import pytest

from activities.create import api_access
from activities.create.api_access import ApiAccess
from tests.activities.recovery.recoveries import Recovery
from tests.world.networks import IN_VPC, config_with
from wdrip.clients import slb
from wdrip.clients.errors import EtcdCheckError
from wdrip.clients.slb import Reachability
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.cluster.record import Endpoints


@pytest.fixture
def private(recovery: Recovery, monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    monkeypatch.setattr(api_access, "PAUSE_SECONDS", 0)
    config = config_with(iaas=IN_VPC, apiEndpoint={"public": False, "allowedSources": ["203.0.113.7"]})
    changes = {"config": config, "vpc_id": "vpc-1", "endpoints": Endpoints(private="10.20.1.1")}
    access = ApiAccess(recovery.cloud.clients())
    return SimpleNamespace(
        record=recovery.record.model_copy(update=changes), api=recovery.cloud.api, access=access
    )


def test_an_accepted_and_a_refused_connection_both_prove_a_route() -> None:
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        assert slb.probe(*server.getsockname()) is Reachability.REACHED
        server.listen()
        assert slb.probe(*server.getsockname()) is Reachability.REACHED


@pytest.mark.parametrize("found", list(Reachability))
def test_only_an_endpoint_that_is_known_to_be_unreachable_stops_a_create(
    private, run_late, monkeypatch, found: Reachability
) -> None:
    monkeypatch.setattr(slb, "probe", lambda address, port: found)
    if found in (Reachability.REACHED, Reachability.UNKNOWN):
        run_late(private.access.probe_private_endpoint, private.record)
        return
    with pytest.raises(
        PermanentError, match=rf"10\.20\.1\.1: {found.value}; .* every Temporal worker in vpc-1"
    ):
        run_late(private.access.probe_private_endpoint, private.record)


def test_one_connection_that_gets_through_does_not_prove_access(private, run_late) -> None:
    answers = iter([None])

    def check_health() -> None:
        if next(answers, "locked out"):
            raise TemporaryError("no answer in time")

    private.api.check_health = check_health
    with pytest.raises(PermanentError, match=r"no answer in time; .*apiEndpoint\.allowedSources"):
        run_late(private.access.check_api_access, private.record)


def test_an_api_server_that_reports_trouble_with_etcd_was_reached(private, run_late) -> None:
    def check_health() -> None:
        raise EtcdCheckError("etcd failed")

    private.api.check_health = check_health
    run_late(private.access.check_api_access, private.record)
    assert private.api.server == "https://10.20.1.1:6443"
