"""`wdrip deploy`: the files with which the worker, Temporal and their monitoring are deployed."""

import sys
from pathlib import Path

import click

from starters.runtime.run import make_main
from starters.runtime.terminal import escape_controls
from wdrip.errors import InvalidInput, PermanentError

_SOURCE = Path(__file__).with_name("deploy_files")
"""A link to deploy/ in a checkout, and a copy of it in a wheel."""


@click.group(name="deploy")
def command() -> None:
    """Write out the files with which wdrip itself is deployed."""


@command.command(name="export", short_help="write the systemd unit, Temporal's scripts and the alerts")
@click.argument("folder", type=click.Path(file_okay=False, path_type=Path))
def export(folder: Path) -> None:
    """Write the worker's systemd unit, Temporal's scripts and settings, the alerts and the dashboard into
    FOLDER, and print their paths.

    If one of these files exists with other content, nothing is written.
    """
    files = {folder / name: content for name, content in _read_files().items()}
    try:
        existing = [path for path in files if path.is_symlink() or path.exists()]
        for path in existing:
            if not path.is_file() or path.read_bytes() != files[path]:
                problem = f"{path} exists with other content, so nothing was written"
                raise InvalidInput("FOLDER", problem, "name a new folder, or move that file away")
        for path in sorted(files.keys() - existing):
            path.parent.mkdir(parents=True, exist_ok=True)
            path.touch(0o755 if path.suffix == ".sh" else 0o644, exist_ok=False)
            path.write_bytes(files[path])
    except OSError as error:
        problem = f"{error.filename or folder} cannot be used ({error.strerror})"
        raise InvalidInput("FOLDER", problem, "name a folder that you can write to") from error
    for path in files:
        print(escape_controls(str(path)))


def _read_files() -> dict[Path, bytes]:
    """Return the content of each file by its relative path. Raises PermanentError if there is none."""
    # The files at the top belong to docker-compose.yml, which needs a checkout to build the worker's image.
    paths = sorted(_SOURCE.glob("*/*"))
    if not paths:
        remedy = "install wdrip from a wheel, or from a checkout that has symbolic links"
        raise PermanentError(f"this installation lacks the folder {_SOURCE}", remedy=remedy)
    return {path.relative_to(_SOURCE): path.read_bytes() for path in paths}


main = make_main(command)

if __name__ == "__main__":
    sys.exit(main())
