"""Makes the manual's sample output and pictures from one run of the tutorial (`make pictures`).

`capture` runs it on real machines. `render` and `check` need only what `capture` has saved.
"""

import argparse
import json
import logging
import re
import shutil
import tempfile
import threading
import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import quote

from hack.terminal_svg import draw
from tests.docs.browser import install_browser, open_browser
from tests.docs.terminal import Capture, read_captures
from tests.docs.tutorial import FOLDER, PAGE, check_tutorial, copy_output, run_tutorial, write_output

if TYPE_CHECKING:
    from playwright.sync_api import Page

_ROOT = Path(__file__).parents[1]
_IMAGES = _ROOT / "docs/images"
_TRANSLATION = _ROOT / "docs/zh/get-started/tutorial.md"
_CAST = "tutorial.cast"
_SCENES = {
    "1/3  Create a cluster": ("wdrip create", "wdrip get -r kubeconfig", "kubectl get nodes"),
    "2/3  Undo a deletion": ("kubectl delete namespace", "wdrip restore", "kubectl get configmap"),
    "3/3  Recover the whole cluster": ("kubectl delete configmap", "wdrip recover", "kubectl get configmap"),
}
"""How the commands of the recording begin, in the tutorial's order."""
_PHOTOGRAPHED = {"wdrip create": "Cluster", "wdrip recover": "Recover"}
"""The type of workflow that is photographed while a command runs."""
_logger = logging.getLogger(__name__)


def capture(folder: Path) -> None:
    """Run the tutorial, and save the captures as they are made. Earlier ones are set aside."""
    install_browser()
    if folder.exists():
        folder.rename(f"{folder}-before-{time.time():.0f}")
    folder.mkdir(parents=True)
    (folder / _CAST).touch()
    home, ended = Path(tempfile.mkdtemp()), threading.Event()
    observer = threading.Thread(target=_observe, args=(home, folder, ended), daemon=True)
    observer.start()
    try:
        run_tutorial(home, folder / _CAST)
    finally:
        ended.set()
        observer.join(120)
    shutil.rmtree(home)


def _observe(home: Path, folder: Path, ended: threading.Event) -> None:
    """Log the tutorial's progress, take screenshots, and save Temporal's database for further ones."""
    state, previous = home / FOLDER / "state", ""
    # One browser serves the whole run, because the Web UI's first load is slow.
    with ExitStack() as stack, open_browser() as tab:
        # The pause leaves the cores to the machines.
        while not ended.wait(4):
            captures = read_captures(folder / _CAST)
            command = " ".join(captures[-1].command.split()[:2]) if captures else ""
            if command != previous:
                _logger.info("running %s", command)
            previous = command
            if command in _PHOTOGRAPHED:
                # An open file can still be copied after `wdrip down` has removed it.
                for name in ("temporal.db", "temporal.db-wal"):
                    with suppress(FileNotFoundError, FileExistsError):
                        source = stack.enter_context((state / name).open("rb"))
                        target = stack.enter_context((folder / name).open("xb"))
                        stack.callback(shutil.copyfileobj, source, target)
                try:
                    port = json.loads((state / "ports.json").read_text(encoding="utf-8"))["webUi"]
                    _photograph(tab, f"http://127.0.0.1:{port}", _PHOTOGRAPHED[command], folder)
                except Exception:
                    _logger.exception("a screenshot failed, and the tutorial continues")


def _photograph(tab: "Page", web: str, kind: str, folder: Path) -> None:
    """Save the timeline of the running workflow of that type, if there is one."""
    query = quote(f'WorkflowType="{kind}" AND ExecutionStatus="Running"')
    listing = f"{web}/api/v1/namespaces/default/workflows?query={query}"
    tab.goto(listing)
    if not (found := json.loads(tab.inner_text("pre")).get("executions")):
        return
    execution = found[0]["execution"]
    path = f"{quote(execution['workflowId'], safe='')}/{execution['runId']}"
    tab.set_viewport_size({"width": 1440, "height": 1500})
    tab.goto(f"{web}/namespaces/default/workflows/{path}/timeline")
    tab.get_by_text(execution["workflowId"]).filter(visible=True).first.wait_for()
    tab.wait_for_timeout(3000)
    state = "running" if tab.get_by_text("Request Cancellation").count() else "ended"
    tab.screenshot(path=folder / f"{time.time():.0f}-{kind}-{state}.png")
    # The page's animations would take a core.
    tab.goto("about:blank")


def select_scenes(captures: Sequence[Capture]) -> dict[str, list[Capture]]:
    remaining = iter(captures)
    return {
        title: [next(found for found in remaining if found.command.startswith(start)) for start in starts]
        for title, starts in _SCENES.items()
    }


def render(folder: Path) -> None:
    """Write the recording, the tutorial's output in both languages, and the last screenshot of a recovery."""
    captures = read_captures(folder / _CAST)
    for captured in captures:
        # The tutorial ran in a temporary home folder.
        captured.pieces = [
            (at, re.sub(rf"/\S+/{FOLDER}", f"~/{FOLDER}", text)) for at, text in captured.pieces
        ]
    _IMAGES.mkdir(exist_ok=True)
    (_IMAGES / "demo.svg").write_text(draw(select_scenes(captures)), encoding="utf-8")
    page = write_output(PAGE.read_text(encoding="utf-8"), captures)
    PAGE.write_text(page, encoding="utf-8")
    if _TRANSLATION.exists():
        _TRANSLATION.write_text(copy_output(page, _TRANSLATION.read_text(encoding="utf-8")), encoding="utf-8")
    if not (screenshots := list(folder.glob("*-Recover-running.png"))):
        raise SystemExit(f"{folder} has no screenshot of a running recovery; everything else was written")
    shutil.copy(max(screenshots), _IMAGES / "web-ui.png")


def check(folder: Path) -> None:
    """Make the assertions of the tutorial's test."""
    check_tutorial(read_captures(folder / _CAST))


def main() -> None:
    steps = {step.__name__: step for step in (capture, render, check)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("steps", nargs="+", choices=steps)
    parser.add_argument("--captures", type=Path, default=_ROOT / "build/captures", metavar="FOLDER")
    given = parser.parse_args()
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
    for name in given.steps:
        steps[name](given.captures.resolve())
        _logger.info("%s: done", name)


if __name__ == "__main__":
    main()
