"""`wdrip key rotate` in a process that gets SIGKILL after one of its writes."""

import itertools
import os
import signal
import sys

import oss2  # noqa: F401 - imported once, before the processes are forked

from starters import key
from wdrip.clients.keys import rotation as key_rotation  # noqa: F401 - likewise
from wdrip.clients.oss import Bucket
from wdrip.clients.temporal import connection as temporal  # noqa: F401 - likewise


def rotate_until_killed(config: str, writes: int) -> None:
    os.environ["WDRIP_CONFIG"] = config
    count = itertools.count(1)

    def fatal(write):
        def call(*arguments, **options):
            result = write(*arguments, **options)
            if next(count) == writes:
                os.kill(os.getpid(), signal.SIGKILL)
            return result

        return call

    for owner, name in (
        (Bucket, "put"),
        (Bucket, "create"),
        (Bucket, "delete"),
        (os, "fdopen"),
        (os, "fsync"),
        (os, "replace"),
    ):
        setattr(owner, name, fatal(getattr(owner, name)))
    sys.exit(key.main(["rotate"]))
