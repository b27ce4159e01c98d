"""Makes the requests to an in-memory fake atomic, as those to the real service are."""

import functools
import inspect
from threading import RLock


def atomic_methods(fake):
    """Let one thread at a time call the methods of an instance. Activities send requests in parallel."""
    for name, method in list(vars(fake).items()):
        if inspect.isfunction(method) and not name.startswith("_"):
            setattr(fake, name, _locked(method))
    return fake


def _locked(method):
    @functools.wraps(method)
    def call(self, /, *arguments, **options):
        with vars(self).setdefault("_lock", RLock()):
            return method(self, *arguments, **options)

    return call
