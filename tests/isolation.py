"""A pytest plugin that prevents a test from affecting the log and the environment of later tests."""

import asyncio
import logging
import os

import pytest

_running: list[pytest.Item] = []
_close_loop = asyncio.BaseEventLoop.close


def _close(loop: asyncio.BaseEventLoop) -> None:
    """Close an event loop, which then logs only until the current test ends.

    A loop logs a forgotten future or task whenever the garbage collector finds it, also many tests later.
    """
    owner = [*_running]

    def log(loop: asyncio.BaseEventLoop, context: dict) -> None:
        if owner == _running:
            loop.default_exception_handler(context)

    loop.set_exception_handler(log)
    _close_loop(loop)


def pytest_configure() -> None:
    asyncio.BaseEventLoop.close = _close


def pytest_runtest_protocol(item: pytest.Item) -> None:
    _running[:] = [item]


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_call():
    """Undo what a command or a worker that runs in this process sets up for its own lifetime."""
    environment, handlers, levels = dict(os.environ), [*logging.root.handlers], _read_levels()
    try:
        return (yield)
    finally:
        logging.root.handlers[:] = handlers
        for logger, _ in _read_levels().items() - levels.items():
            logger.setLevel(levels.get(logger, logger.level))
        for name in os.environ.keys() - environment.keys():
            del os.environ[name]
        os.environ.update(environment.items() - os.environ.items())


def _read_levels() -> dict[logging.Logger, int]:
    loggers = (logging.root, *logging.root.manager.loggerDict.values())
    return {logger: logger.level for logger in loggers if isinstance(logger, logging.Logger)}
