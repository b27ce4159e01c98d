"""`python -m tests.starters.key.killed N`: a key rotation that gets SIGKILL after its Nth write."""

import itertools
import os
import signal
import sys
import threading

from starters import key
from wdrip.clients.oss import Bucket


def call_after_each_write(set_attribute, callback):
    """Wrap every call by which a rotation changes the bucket or the key file."""

    def wrap(write, owner):
        def call(*arguments, **options):
            result = write(*arguments, **options)
            # In a test's process, the local cloud's thread writes files too.
            if owner is Bucket or threading.current_thread() is threading.main_thread():
                callback()
            return result

        return call

    for owner, names in ((Bucket, ("put", "create", "delete")), (os, ("fdopen", "fsync", "replace"))):
        for name in names:
            set_attribute(owner, name, wrap(getattr(owner, name), owner))


if __name__ == "__main__":
    count, last = itertools.count(1), int(sys.argv[1])
    call_after_each_write(setattr, lambda: next(count) == last and os.kill(os.getpid(), signal.SIGKILL))
    sys.exit(key.main(["rotate"]))
