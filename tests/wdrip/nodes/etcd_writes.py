"""Writes to a real etcd member, and reads and snapshots its keys."""

import http.client
import json
import ssl
from base64 import b64encode
from contextlib import closing

from tests.wdrip.nodes.snapshot_claims import entry
from wdrip.nodes import backup_operations as backups
from wdrip.nodes.launcher import ExitCode

PODS = "/registry/pods/"


def succeed(machine, operation):
    result = machine.launch(operation)
    while result.code == ExitCode.STILL_RUNNING:
        result = machine.launch(operation)
    assert result.code == 0, result.output
    return result.output


def encode(content):
    return b64encode(content).decode()


def connect(machine):
    pki = machine.path("/etc/etcd/pki")
    context = ssl.create_default_context(cafile=pki / "ca.crt")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.load_cert_chain(pki / "server.crt", pki / "server.key")
    return closing(http.client.HTTPSConnection(machine.ip, 2379, context=context, timeout=60))


def post(connection, path, body):
    connection.request("POST", f"/v3/{path}", json.dumps(body))
    response = connection.getresponse()
    assert response.status == 200, response.read()
    return response


def write_randomly(machine, rng, transactions):
    """Write and delete keys, including empty and large values, ranges, Events and a key with a lease."""
    with connect(machine) as connection:
        lease = json.load(post(connection, "lease/grant", {"TTL": 3600}))["ID"]
        for key, more in (("/registry/events/e", {}), ("/locks/l", {"lease": lease})):
            body = {"key": encode(key.encode()), "value": encode(rng.randbytes(9)), **more}
            post(connection, "kv/put", body).read()
        for number in range(transactions):
            keys = [f"{PODS}ü {name}".encode() for name in rng.sample(range(700), rng.randint(1, 90))]
            operations = [
                {"request_delete_range": {"key": encode(key)}}
                if rng.random() < 0.25
                else {"request_put": {"key": encode(key), "value": encode(rng.randbytes(size))}}
                for key, size in zip(keys, rng.choices([0, 30, 2000], k=len(keys)), strict=True)
            ]
            post(connection, "kv/txn", {"success": operations}).read()
            if number % 60 == 10:
                large = {"key": encode(keys[0] + b"-large"), "value": encode(rng.randbytes(1_500_000))}
                post(connection, "kv/put", large).read()
            if rng.random() < 0.1:
                span = {"key": encode(keys[0]), "range_end": encode(keys[0] + b"9")}
                post(connection, "kv/deleterange", span).read()


def read_pods(machine, revision=0, fields=("value",)):
    found = json.loads(machine.etcdctl("get", PODS, "--prefix", f"--rev={revision}", "-w", "json"))
    return {pair["key"]: hash(tuple(map(pair.get, fields))) for pair in found["kvs"]}


def take_snapshot(machine, date):
    facts = backups.parse_snapshot_facts(succeed(machine, backups.take_snapshot(date, machine.ip, "uid")))
    path = machine.folder / date
    path.write_bytes(machine.path(f"/var/lib/wdrip/snapshots/{date}/snapshot.db").read_bytes())
    return entry(facts), path.as_uri()
