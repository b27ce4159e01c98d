"""A reader uses the built site in a browser."""

import subprocess
import threading
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from tests.docs.browser import open_browser

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

ROOT = Path(__file__).parents[2]


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """The site's address. It has a path, as on GitHub Pages."""
    folder = tmp_path_factory.mktemp("site")
    subprocess.run([ROOT / "hack/site.sh", "build", "--strict", "--site-dir", folder / "wdrip"], check=True)
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=folder)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/wdrip/"
        server.shutdown()


@pytest.fixture
def tab(site):
    """A tab on the start page. An outside request, a missing file or a script error fails the test."""
    requests, responses, errors = [], [], []
    with open_browser() as tab:
        tab.context.on("request", lambda request: requests.append(request.url))
        tab.context.on("response", lambda response: responses.append((response.url, response.status)))
        tab.on("pageerror", lambda error: errors.append(error.message))
        tab.goto(site)
        yield tab
    assert [url for url in requests if not url.startswith(site)] == []
    assert [url for url, status in responses if status >= 400] == []
    assert errors == []


def follow(tab, selector, text=""):
    """Click a link, and return the text of the page that it opens."""
    with tab.expect_navigation():
        tab.locator(selector).filter(has_text=text, visible=True).first.click()
    return tab.inner_text("article")


def search(tab, words):
    """Search, and return the text of the best result's page."""
    tab.click(".md-search__input")
    # The theme searches when a key is released. Inserting first avoids results for a part of the words.
    tab.keyboard.insert_text(words)
    tab.keyboard.press("End")
    return follow(tab, ".md-search-result__link")


def switch_language(tab, name):
    tab.hover(".md-select button")
    follow(tab, ".md-select__link", name)
    return tab.get_attribute("html", "lang")


def test_a_newcomer_gets_from_the_start_page_to_each_task(tab, site):
    assert "wdrip create" in follow(tab, "article a", "tutorial")
    assert "install.sh" in follow(tab, ".md-footer__link--next")
    assert "wdrip doctor" in follow(tab, ".md-footer__link--next")
    follow(tab, ".md-tabs__link", "Tasks")
    assert "WdripWorkersDown" in follow(tab, "a.md-nav__link", "Runbook")
    for wish, command in (("deleted namespace", "wdrip restore"), ("roll back", "--back")):
        follow(tab, ".md-tabs__link", "Home")
        assert command in follow(tab, f"article tr:has-text('{wish}') a")
    search(tab, "maintenance windows")
    assert tab.url.startswith(f"{site}reference/changes/maintenance-windows/")


def test_a_chinese_reader_navigates_and_searches_in_chinese(tab, site):
    assert switch_language(tab, "中文") == "zh"
    assert tab.get_attribute(".md-search__input", "placeholder") == "搜索"
    assert "wdrip create" in follow(tab, ".md-tabs__link", "入门")
    tab.goto(f"{site}zh/")
    # No page has these words side by side, so both the pages and the query must be split into words.
    assert "命名空间" in search(tab, "命名空间误删找回")
    assert tab.url.startswith(f"{site}zh/")
    assert switch_language(tab, "English") == "en"


def test_every_diagram_is_drawn(tab, site):
    docs = ROOT / "docs"
    counts = {page: page.read_text(encoding="utf-8").count("```mermaid") for page in docs.rglob("*.md")}
    assert sum(counts.values()) >= 3
    for page, count in counts.items():
        if count:
            tab.goto(site + page.relative_to(docs).as_posix().removesuffix(".md").removesuffix("index"))
            # The theme replaces the source with this element only if Mermaid could draw it.
            tab.locator("div.mermaid").nth(count - 1).wait_for()
