"""Makes single reads of a scripted API server fail."""


def fail(api, method, error, times=None):
    """Makes a method raise, always or so many times; returns the list of its calls."""
    original, calls = getattr(api, method), []

    def call(*args, **more):
        calls.append(args)
        if times is None or len(calls) <= times:
            raise error
        return original(*args, **more)

    setattr(api, method, call)
    return calls
