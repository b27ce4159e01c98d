"""Joins the pieces of a launcher as a machine does, so that fakes and tests can read its parameters."""

import base64
import gzip
import re


class Pieces:
    """The pieces that wait for their launcher."""

    def __init__(self) -> None:
        self._texts: dict[str, str] = {}

    def receive(self, command: str) -> str | None:
        """Return the command as plain text, or None if it only carries a piece."""
        found = re.findall(r"(?m)^WDRIP_(PIECE|PIECES|LAUNCH|TEXT)=(\S+)$", command)
        values = dict(found)
        if "PIECE" in values:
            self._texts[values["PIECE"]] = values["TEXT"]
            return None
        if "LAUNCH" not in values:
            return command
        earlier = (self._texts.pop(f"{values['LAUNCH']}.{n}") for n in range(int(values["PIECES"])))
        body = gzip.decompress(base64.b64decode("".join(earlier) + values["TEXT"])).decode()
        return command.partition("WDRIP_LAUNCH=")[0] + body


def read_launcher(commands: list[str]) -> str:
    """Return the commands of one `launch` as plain text."""
    return "".join(filter(None, map(Pieces().receive, commands)))
