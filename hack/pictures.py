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
from pathlib import Path

from hack.terminal_svg import draw
from tests.docs.browser import install_browser, open_browser
from tests.docs.terminal import Capture, read_captures
from tests.docs.tutorial import FOLDER, PAGE, check_tutorial, copy_output, run_tutorial, write_output

_ROOT = Path(__file__).parents[1]
_IMAGES = _ROOT / "docs/images"
_TRANSLATION = _ROOT / "docs/zh/get-started/tutorial.md"
_CAST = "tutorial.cast"
_SCREENSHOT = "web-ui.png"
_SCENES = {
    "1/3  Create a cluster": ("wdrip create", "wdrip get -r kubeconfig", "kubectl get nodes"),
    "2/3  Undo a deletion": ("kubectl delete namespace", "wdrip restore", "kubectl get configmap"),
    "3/3  Recover the whole cluster": ("kubectl delete configmap", "wdrip recover", "kubectl get configmap"),
}
"""How the commands of the recording begin, in the tutorial's order."""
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
    """Log the tutorial's progress, and take the screenshot once the recovery has ended."""
    previous = ""
    while not ended.wait(4):
        commands = [" ".join(found.command.split()[:2]) for found in read_captures(folder / _CAST)]
        if commands and commands[-1] != previous:
            previous = commands[-1]
            _logger.info("running %s", previous)
        if "wdrip recover" in commands[:-1] and not (folder / _SCREENSHOT).exists():
            try:
                ports = json.loads((home / FOLDER / "state/ports.json").read_text(encoding="utf-8"))
                _photograph(f"http://127.0.0.1:{ports['webUi']}", folder / _SCREENSHOT)
            except Exception:
                _logger.exception("the screenshot failed, and the tutorial continues")


def _photograph(web: str, target: Path) -> None:
    """Save the recovery's timeline, with the filter that the tutorial describes."""
    path = "namespaces/default/workflows/demo%2Frecover"
    with open_browser() as tab:
        tab.goto(f"{web}/api/v1/{path}")
        run = json.loads(tab.inner_text("pre"))["workflowExecutionInfo"]["execution"]["runId"]
        # In a narrower window, the labels cover the bars.
        tab.set_viewport_size({"width": 1800, "height": 1500})
        tab.goto(f"{web}/{path}/{run}/timeline?sort=ascending")
        menu = tab.get_by_role("button", name="Filter", exact=True).last
        menu.click()
        tab.get_by_test_id("Signal").click()
        menu.click()
        tab.wait_for_timeout(3000)
        # The whole window would be too small to read in the manual.
        heading = tab.get_by_role("heading", name="Timeline").bounding_box()
        if heading is None:
            raise LookupError("the Web UI shows no timeline")
        left, top = heading["x"] - 16, heading["y"] - 16
        tab.screenshot(path=target, clip={"x": left, "y": top, "width": 1784 - left, "height": 680})


def select_scenes(captures: Sequence[Capture]) -> dict[str, list[Capture]]:
    remaining = iter(captures)
    return {
        title: [next(found for found in remaining if found.command.startswith(start)) for start in starts]
        for title, starts in _SCENES.items()
    }


def render(folder: Path) -> None:
    """Write the recording, the tutorial's output in both languages, and the screenshot of a recovery."""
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
    if not (folder / _SCREENSHOT).exists():
        raise SystemExit(f"{folder} has no screenshot of a recovery; everything else was written")
    shutil.copy(folder / _SCREENSHOT, _IMAGES)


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
