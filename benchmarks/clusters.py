"""A cluster for the benchmarks, on a separate stack."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.abandoned import if_killed
from tests.e2e.live_cluster import NAME, LiveCluster
from tests.e2e.stack import BIN, Stack
from tests.world.examples import example_yaml, with_version, without_safe_defaults
from wdrip.package import NEWEST_VERSION


@contextmanager
def running(
    folder: Path, settings: str = "", version: str = NEWEST_VERSION, *, safe_defaults: bool = True
) -> Iterator[LiveCluster]:
    """Create a cluster of one master below `folder`, and remove it afterwards.

    settings: YAML to append to its configuration.
    """
    stack = Stack(folder / "home")
    stack.home.mkdir(parents=True)
    with if_killed("env", "--unset=WDRIP_CONFIG", f"HOME={stack.home}", BIN / "wdrip", "down", "--yes"):
        try:
            yield _create_cluster(stack, settings, version, safe_defaults)
        finally:
            stack.wdrip("down", "--yes")


def _create_cluster(stack: Stack, settings: str, version: str, safe_defaults: bool) -> LiveCluster:
    stack.wdrip("up")
    stack.build(version)
    config, kubeconfig = stack.home / "config.yaml", stack.home / "kubeconfig"
    text = with_version(example_yaml(NAME, stack.wdrip("token", "new").out.strip()), version)
    text = text if safe_defaults else without_safe_defaults(text)
    config.write_text(text + settings, encoding="utf-8")
    stack.wdrip("create", "--wait", "--config", str(config))
    stack.wdrip("get", "-r", "kubeconfig", "-n", NAME, "-w", str(kubeconfig))
    return LiveCluster(stack, kubeconfig)
