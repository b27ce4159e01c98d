"""Record a release: `python -m tests.contract.record COMMIT`. See docs/development/testing.md.

The commit's own code writes its stored documents and workflow histories, and describes its surface. A file
that is recorded is never written again, but a release gets the kinds of files that it lacks.
"""

import argparse
import asyncio
import json
import lzma
import os
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

from tests.contract.outputs import describe_outputs, serving
from tests.contract.releases import (
    HISTORIES,
    RELEASED,
    list_columns,
    read_lines,
    recorded_surface,
    releases_with,
    unpack,
)


def run_python(code, *arguments, environment=None, **options):
    """Run Python with the checkout `code` in place of today's."""
    variables = {**os.environ, **(environment or {}), "PYTHONPATH": str(code)}
    return subprocess.run([sys.executable, *arguments], cwd=code, env=variables, text=True, **options)  # noqa: PLW1510


def install_scripts(code):
    """Give a checkout that is older than the contract tests the scripts that describe it."""
    scripts = code / "tests" / "contract"
    if not scripts.exists():
        shutil.copytree(Path(__file__).parent, scripts, ignore=shutil.ignore_patterns("released"))
        shutil.copy(scripts / "legacy.py", scripts / "current.py")


def record_histories(code, release):
    folder = code / "tests" / "workflows" / "histories"
    shutil.rmtree(folder)
    run_python(code, "-m", "tests.workflows.histories", check=True)
    histories = {file.stem: json.loads(file.read_text()) for file in sorted(folder.glob("*.json"))}
    (release / HISTORIES).write_bytes(lzma.compress(json.dumps(histories).encode()))


async def record_surface(code, release):
    recorded = recorded_surface()
    described = run_python(
        code, "-m", "tests.contract.surface", input="\n".join(recorded), stdout=subprocess.PIPE, check=True
    )
    async with serving(release, code) as environment:

        def run(arguments):
            done = run_python(
                code, "-m", "starters", *arguments, environment=environment, stdout=subprocess.PIPE
            )
            return done.returncode, done.stdout

        lines = {*described.stdout.splitlines(), *await asyncio.to_thread(describe_outputs, run)}
    (release / "surface.txt").write_text("".join(f"{line}\n" for line in sorted(lines - recorded)))


def run_script(code, name, lines=()):
    """Run today's version of a script on the checkout's code, and return its output."""
    script = Path(__file__).with_name(name)
    return run_python(code, "-P", script, input="\n".join(lines), stdout=subprocess.PIPE, check=True).stdout


def describe_members(code):
    lines = set(run_script(code, "members.py", read_lines(RELEASED / "imports.txt")).splitlines())
    for release in releases_with("members.txt"):
        lines -= read_lines(release / "members.txt")
    return "".join(f"{line}\n" for line in sorted(lines))


def describe_accepted_files(code):
    return run_script(code, "accepted.py")


def describe_columns(code):
    program = "import json; from tests.contract.current import CRDS; print(json.dumps(CRDS))"
    crds = json.loads(run_python(code, "-c", program, stdout=subprocess.PIPE, check=True).stdout)
    return json.dumps(list_columns(crds), indent=2) + "\n"


DESCRIPTIONS = {
    "members.txt": describe_members,
    "accepted.jsonl": describe_accepted_files,
    "columns.json": describe_columns,
}


def record_descriptions(code, release):
    """Write those of `DESCRIPTIONS` that the release's folder lacks."""
    for name, describe in DESCRIPTIONS.items():
        if not (release / name).exists():
            (release / name).write_text(describe(code))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit", help="the abbreviated hash of the release's commit")
    parser.add_argument("--stored-only", action="store_true", help="for a release before the contract")
    arguments = parser.parse_args()
    earlier = releases_with("bucket")
    recorded = next((folder for folder in earlier if folder.name.endswith(arguments.commit[:7])), None)
    if recorded and (
        recorded not in releases_with("surface.txt")
        or all((recorded / name).exists() for name in DESCRIPTIONS)
    ):
        parser.error(f"{arguments.commit} is recorded already")
    with tempfile.TemporaryDirectory() as temporary:
        code = unpack(arguments.commit, Path(temporary))
        release = code / "recorded"
        install_scripts(code)
        if recorded:
            record_descriptions(code, recorded)
            return
        run_python(code, "-m", "tests.contract.write_stored", str(release), check=True)
        if not arguments.stored_only:
            asyncio.run(record_surface(code, release))
            record_descriptions(code, release)
            record_histories(code, release)
        version = tomllib.loads((code / "pyproject.toml").read_text())["project"]["version"]
        shutil.copytree(release, RELEASED / f"{len(earlier) + 1:02}-{version}-{arguments.commit[:7]}")


if __name__ == "__main__":
    main()
    # Temporal's client can crash while the interpreter shuts down.
    os._exit(0)
