"""Shared by all histories."""

import logging
from collections.abc import Iterator

import pytest


@pytest.fixture(autouse=True)
def _quiet() -> Iterator[None]:
    """Suppress the thousands of warnings that histories log."""
    logging.disable(logging.CRITICAL)
    yield
    logging.disable(logging.NOTSET)
