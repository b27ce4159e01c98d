"""The commands of the first day can be pasted into macOS's shells."""

import re
from pathlib import Path

import pytest

DOCS = Path(__file__).parents[2] / "docs"


@pytest.mark.parametrize("page", ["install.md", "real-cloud.md"])
@pytest.mark.parametrize("folder", ["get-started", "zh/get-started"])
def test_commands_have_no_comments_and_source_no_pipe(folder, page):
    """An interactive zsh passes a comment as arguments, and bash 3.2 reads nothing from `source <(…)`."""
    blocks = re.findall(r"```bash\n(.*?)```", (DOCS / folder / page).read_text(encoding="utf-8"), re.DOTALL)
    assert blocks
    assert re.findall(r"(?<!\S)#.*|source <\(.*", "".join(blocks)) == []
