"""A random writer, which also knows etcd's real state at every revision and time without asking wdrip."""

import http.client
import json
import math
import random
import ssl
import threading
import time
from base64 import b64decode, b64encode
from dataclasses import dataclass, field

COUNTER = b"/registry/counter"
"""Every write changes this key, which makes it safe to repeat a write whose reply was lost."""
_PATIENCE_SECONDS = 120


@dataclass(frozen=True)
class Write:
    revision: int
    sent: float
    acknowledged: float
    puts: dict
    deleted_prefix: bytes | None


@dataclass(eq=False)
class Branch:
    """etcd's data from one start, recovery or rollback to the next."""

    initial: dict = field(default_factory=dict)
    writes: list = field(default_factory=list)
    began: float = field(default_factory=time.time)
    ended: float = math.inf
    last_revision: float = math.inf

    def state_at(self, revision):
        state = dict(self.initial)
        for write in (write for write in self.writes if write.revision <= revision):
            if write.deleted_prefix:
                state = {
                    key: value for key, value in state.items() if not key.startswith(write.deleted_prefix)
                }
            state |= write.puts
        return state

    def had_reached(self, revision, moment):
        return all(write.sent <= moment for write in self.writes if write.revision <= revision)

    def was_current(self, revision, earliest, latest):
        """True if etcd may have had this revision at some time in the period."""
        is_superseded = any(
            write.acknowledged < earliest for write in self.writes if write.revision > revision
        )
        was_live = self.began <= latest and earliest <= self.ended
        return was_live and self.had_reached(revision, latest) and not is_superseded


class Writer:
    """Writes through etcd's JSON gateway. Hold `lock` to pause it."""

    def __init__(self, seed, list_masters):
        self.branches = [Branch()]
        self.lock = threading.RLock()
        self.is_quiet = False
        self._random, self._list_masters = random.Random(seed), list_masters
        self._counter, self._connection = b"", None
        self._stopping, self._failure = threading.Event(), None
        self._thread = threading.Thread(target=self._run, daemon=True)
        pki = list_masters()[0].path("/etc/etcd/pki")
        self._tls = ssl.create_default_context(cafile=pki / "ca.crt")
        self._tls.load_cert_chain(pki / "server.crt", pki / "server.key")

    @property
    def branch(self):
        return self.branches[-1]

    def start(self):
        self._thread.start()

    def stop(self):
        self._stopping.set()
        if self._thread.is_alive():
            self._thread.join()
        self._disconnect()

    def write(self, puts=(), deleted_prefix=None):
        """Make one change, however long etcd is down, and return it."""
        assert self._failure is None, self._failure
        with self.lock:
            puts = {**dict(puts), COUNTER: self._random.randbytes(8).hex().encode()}
            operations = [{"request_put": _encode(key=key, value=value)} for key, value in puts.items()]
            if deleted_prefix:
                operations.append({"request_delete_range": _encode_prefix(deleted_prefix)})
            expected = (
                {"target": "VALUE", **_encode(value=self._counter)} if self._counter else {"target": "CREATE"}
            )
            sent = time.time()
            self.request("kv/txn", {"compare": [_encode(key=COUNTER) | expected], "success": operations})
            value, revision = self._read_counter()
            assert value == puts[COUNTER], "etcd has lost an acknowledged write"
            self._counter = value
            self.branch.writes.append(Write(revision, sent, time.time(), puts, deleted_prefix))
            return self.branch.writes[-1]

    def write_large_values(self, count):
        for number in range(count):
            self.write({b"/registry/large/%d" % (number % 2): self._random.randbytes(900_000)})

    def end_branch(self):
        """Note that etcd is about to be lost. The recorders may still write some revisions."""
        self.branch.last_revision = (
            int(self.request("kv/range", _encode(key=COUNTER))["header"]["revision"]) + 30
        )

    def follow_rollback(self):
        """Begin the branch of an etcd that has gone back to some earlier revision."""
        self._counter, revision = self._read_counter()
        writes = [write for write in self.branch.writes if write.revision <= revision]
        self._begin(Branch(self.branch.initial, writes))
        assert self.read_state() == self.branch.state_at(revision)

    def follow_recovery(self):
        self._counter, _ = self._read_counter()
        self._begin(Branch(self.read_state()))

    def read_state(self):
        found = self.request("kv/range", _encode_prefix(b"/registry/")).get("kvs", [])
        state = {b64decode(one["key"]): b64decode(one.get("value", "")) for one in found}
        return {key: value for key, value in state.items() if not key.startswith(b"/registry/leases/")}

    def request(self, path, body):
        deadline = time.monotonic() + _PATIENCE_SECONDS
        while True:
            try:
                if self._connection is None:
                    address = random.choice(self._list_masters()).ip
                    self._connection = http.client.HTTPSConnection(
                        address, 2379, timeout=8, context=self._tls
                    )
                self._connection.request("POST", f"/v3/{path}", json.dumps(body))
                response = self._connection.getresponse()
                problem = content = response.read()
                if response.status == 200 or b"has been compacted" in content:
                    return json.loads(content)
            except (OSError, http.client.HTTPException) as error:
                problem = error
            self._disconnect()
            assert time.monotonic() < deadline, f"etcd does not answer: {problem}"
            time.sleep(0.2)

    def _begin(self, branch):
        self.branch.ended = branch.began
        self.branches.append(branch)

    def _read_counter(self):
        [found] = self.request("kv/range", _encode(key=COUNTER)).get("kvs", [{}])
        return b64decode(found.get("value", "")), int(found.get("mod_revision", 0))

    def _disconnect(self):
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def _run(self):
        choose = self._random
        try:
            while not self._stopping.wait(choose.uniform(0, 0.3)):
                folder, kind = b"/registry/objects/%d/" % choose.randrange(4), choose.random()
                keys = [folder + b"%d" % choose.randrange(30) for _ in range(choose.randint(1, 3))]
                if self.is_quiet:
                    continue
                if kind < 0.15:
                    with self.lock:
                        self.request("kv/put", _encode(key=b"/registry/leases/a", value=b"renewed"))
                elif kind < 0.3:
                    self.write(deleted_prefix=folder if kind < 0.17 else keys[0])
                else:
                    self.write({key: choose.randbytes(choose.randrange(200)) for key in keys})
        except AssertionError as failure:
            self._failure = failure


def _encode(**fields):
    return {name: b64encode(value).decode() for name, value in fields.items()}


def _encode_prefix(prefix):
    return _encode(key=prefix, range_end=prefix[:-1] + bytes([prefix[-1] + 1]))
