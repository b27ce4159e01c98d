"""MkDocs hooks that turn the repository's pages into a site in two languages."""

import re
from pathlib import Path
from typing import Any

from jinja2 import Environment
from markdown_it import MarkdownIt
from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure import StructureItem
from mkdocs.structure.files import File, Files
from mkdocs.structure.nav import Link, Navigation, Section
from mkdocs.structure.pages import Page
from mkdocs.utils import get_relative_url
from mkdocs.utils.templates import TemplateContext

COMMONMARK = MarkdownIt().enable("table")
_CHINESE = "zh/"
_CHINESE_TITLES = {
    "Home": "首页",
    "Get started": "入门",
    "Tasks": "任务",
    "Concepts": "概念",
    "Reference": "参考",
    "Development": "开发",
}
_MERMAID = "assets/mermaid/dist/mermaid.tiny.js"
_RELEASE_NOTES = "release-notes.md"
_navigations: dict[str, Navigation] = {}


def on_config(config: MkDocsConfig) -> None:
    """Replace each `FOLDER/*` of the navigation with the pages that are not listed by name."""
    docs, listed = Path(config.docs_dir), re.findall(r"[\w/-]+\.md", str(config.nav))

    def expand(entry: Any) -> Any:
        if isinstance(entry, dict):
            return {title: expand(value) for title, value in entry.items()}
        if isinstance(entry, list):
            return [expand(found) for item in entry for found in match(item)]
        return entry

    def match(item: Any) -> list[Any]:
        if not (isinstance(item, str) and item.endswith("*")):
            return [item]
        paths = sorted(docs.glob(f"{item}.md"), key=lambda path: path.stem)
        return [name for path in paths if (name := path.relative_to(docs).as_posix()) not in listed]

    config.nav = expand(config.nav)


def on_files(files: Files, config: MkDocsConfig) -> None:
    """Add the release notes, and the copy of Mermaid that hack/site.sh has downloaded."""
    notes = (Path(config.docs_dir).parent / "CHANGELOG.md").read_text(encoding="utf-8")
    files.append(File.generated(config, _RELEASE_NOTES, content=notes.replace("](docs/", "](")))
    if folder := config.extra["mermaid"]:
        for name in ("dist/mermaid.tiny.js", "LICENSE"):
            files.append(File.generated(config, f"assets/mermaid/{name}", abs_src_path=f"{folder}/{name}"))


def on_nav(nav: Navigation, **_: object) -> None:
    _navigations["en"] = nav


def on_page_markdown(markdown: str, page: Page, config: MkDocsConfig, **_: object) -> str:
    """Adapt a page that is written for GitHub. A link to a file outside the site becomes that file's path."""
    docs = Path(config.docs_dir).resolve()

    def replace(link: re.Match[str]) -> str:
        target = ((docs / page.file.src_uri).parent / link[2]).resolve()
        if target.is_relative_to(docs) or not target.exists():
            return link[0]
        path = target.relative_to(docs.parent).as_posix()
        return f"`{path}`" if link[1].strip("`") in path else f"{link[1]} (`{path}`)"

    markdown = markdown.replace("../CHANGELOG.md", _RELEASE_NOTES)
    return convert_blocks(re.sub(r"\[([^][]+)\]\((\.\./[^)#]+)[^)]*\)", replace, markdown))


def convert_blocks(markdown: str) -> str:
    """Convert CommonMark for Python-Markdown, which needs blank lines between blocks and indents of four."""
    lines = markdown.split("\n")
    indents, starts = [0] * len(lines), set[int]()
    for token in COMMONMARK.parse(markdown):
        first, end = token.map or (0, 0)
        if token.type == "list_item_open":
            for number in range(first + 1, end):
                indents[number] += 4 - len(f"{token.info}{token.markup} ")
        elif token.type in ("bullet_list_open", "ordered_list_open", "table_open", "fence"):
            starts |= {first, end}
        elif token.type == "paragraph_open" and not token.hidden:
            starts.add(first)
    return "\n".join(
        "\n" * (number in starts) + " " * indents[number] + line for number, line in enumerate(lines)
    )


def on_env(_environment: Environment, files: Files, **_: object) -> None:
    """Derive the Chinese navigation from the English one. Untranslated pages are linked in English."""
    pages: list[Page] = []

    def translate(item: Any) -> StructureItem:
        title = _CHINESE_TITLES.get(item.title, item.title)
        if item.is_section:
            # A tab opens its first page, so translations come first.
            section = Section(title, sorted(map(translate, item.children), key=lambda child: child.is_link))
            for child in section.children:
                child.parent = section
            return section
        file = files.get_file_from_path(_CHINESE + item.file.src_uri) if item.is_page else None
        if file is None or file.page is None:
            return Link(f"{title}（英文）", item.url)
        file.page.title = _CHINESE_TITLES.get(item.title, file.page.title)
        if pages:
            pages[-1].next_page, file.page.previous_page = file.page, pages[-1]
        pages.append(file.page)
        return file.page

    _navigations["zh"] = Navigation([translate(item) for item in _navigations["en"]], pages)
    _navigations["zh"].homepage = pages[0]


def on_page_context(context: TemplateContext, page: Page, config: MkDocsConfig, **_: object) -> None:
    """Give a page the navigation and labels of its language, and a link to the other language."""
    language = "zh" if page.url.startswith(_CHINESE) else "en"
    config.theme["language"], context["nav"] = language, _navigations[language]
    english = page.url.removeprefix(_CHINESE)
    is_translated = any(other.url == _CHINESE + english for other in _navigations["zh"].pages)
    config.extra["alternate"] = [
        {"name": "English", "lang": "en", "link": english or "./"},
        {"name": "中文", "lang": "zh", "link": _CHINESE + (english if is_translated else "")},
    ]


def on_post_page(html: str, page: Page, **_: object) -> str:
    """Load Mermaid before the theme's script, and only on pages that have a diagram."""
    # The theme would take each alternate page for a site of its own, and request its sitemap.
    html = re.sub(r'<link rel="alternate"[^>]*>', "", html)
    if 'class="mermaid"' not in html:
        return html
    return html.replace("</main>", f'</main><script src="{get_relative_url(_MERMAID, page.url)}"></script>')
