"""Helpers that declare the fields of the cluster configuration."""

import re

from pydantic import AfterValidator

from wdrip.models.base.parsing import field_error


def must_match(pattern: str, problem: str, remedy: str) -> AfterValidator:
    compiled = re.compile(pattern)

    def check(value: str) -> str:
        if not compiled.fullmatch(value):
            raise field_error(problem, remedy)
        return value

    return AfterValidator(check)
