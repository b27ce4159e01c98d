"""Checks payloads against what `wdrip schema api` prints."""

import base64
import io
import json
from contextlib import redirect_stdout
from functools import cache

from jsonschema import Draft202012Validator

from starters import schema


@cache
def read_schema() -> dict:
    with redirect_stdout(io.StringIO()) as printed:
        assert schema.main(["api"]) == 0
    return json.loads(printed.getvalue())


def assert_matches(path: str, payload: object) -> None:
    """path: below `workflows`, e.g. `Backup/input`. Raises ValidationError."""
    Draft202012Validator({**read_schema(), "$ref": f"#/workflows/{path}"}).validate(payload)


def assert_history_matches(history) -> None:
    """Check every request and result of a workflow's history."""
    payloads = [
        (path, payload)
        for path, found in _find_messages(json.loads(history.to_json())["events"])
        for payload in found.get("payloads", ())
        if "data" in payload
    ]
    assert payloads
    for path, payload in payloads:
        assert_matches(path, json.loads(base64.b64decode(payload["data"])))


def _find_messages(events):
    started = events[0]["workflowExecutionStartedEventAttributes"]
    name, updates = started["workflowType"]["name"], {}
    yield f"{name}/input", started["input"]
    for event in events:
        if accepted := event.get("workflowExecutionUpdateAcceptedEventAttributes"):
            request = accepted["acceptedRequest"]
            path = updates[request["meta"]["updateId"]] = f"{name}/updates/{request['input']['name']}"
            yield f"{path}/input", request["input"]["args"]
        elif completed := event.get("workflowExecutionUpdateCompletedEventAttributes"):
            yield f"{updates[completed['meta']['updateId']]}/result", completed["outcome"].get("success", {})
        elif signal := event.get("workflowExecutionSignaledEventAttributes"):
            yield f"{name}/signals/{signal['signalName']}/input", signal.get("input", {})
        elif ended := event.get("workflowExecutionCompletedEventAttributes"):
            yield f"{name}/result", ended.get("result", {})
