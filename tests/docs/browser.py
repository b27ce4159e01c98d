"""Headless Chromium for pages on this machine."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from playwright.sync_api import Page

_FLAGS = (
    "--disable-gpu",
    "--disable-quic",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-first-run",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
)


def install_browser() -> None:
    """Install Debian's Chromium and a Chinese font, unless Chromium is on PATH."""
    if not shutil.which("chromium"):
        script = Path(__file__).parents[2] / "hack/apt-install.sh"
        subprocess.run([script, "chromium", "fonts-wqy-microhei"], check=True)


@contextmanager
def open_browser() -> Iterator["Page"]:
    """Yield a tab that can reach no host but 127.0.0.1."""
    from playwright.sync_api import sync_playwright

    install_browser()
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=_FLAGS)
        try:
            tab = browser.new_page(viewport={"width": 1440, "height": 1000})
            tab.set_default_timeout(90_000)
            yield tab
        finally:
            browser.close()
