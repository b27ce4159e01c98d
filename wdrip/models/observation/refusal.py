"""Refusals are defined in `base`, because the memory stores them and this package imports the memory."""

from wdrip.models.base.refusal import Refusal, RefuserKind, describe_failure, find_refusal

__all__ = ["Refusal", "RefuserKind", "describe_failure", "find_refusal"]
