"""Collects the metrics that activities record."""

from collections.abc import Callable
from typing import Any

from temporalio.runtime import MetricBuffer, MetricBufferDurationFormat, Runtime, TelemetryConfig
from temporalio.testing import ActivityEnvironment

LABELS = ("provider", "region", "outcome")


def collect_metrics(work: Callable[[], Any]) -> list[tuple[str, float, list[Any]]]:
    """Run `work` in an activity, and return name, value and labels of each metric that it reports."""
    buffer = MetricBuffer(100, duration_format=MetricBufferDurationFormat.SECONDS)
    environment = ActivityEnvironment()
    environment.metric_meter = Runtime(telemetry=TelemetryConfig(metrics=buffer)).metric_meter
    environment.run(work)
    return [
        (update.metric.name, update.value, [update.attributes.get(label) for label in LABELS])
        for update in buffer.retrieve_updates()
    ]
