"""The data converter of commands. It tolerates responses from workers of other versions."""

from dataclasses import replace
from typing import Any

from pydantic import BaseModel
from temporalio.api.common.v1 import Payload
from temporalio.contrib.pydantic import PydanticJSONPlainPayloadConverter, pydantic_data_converter
from temporalio.converter import CompositePayloadConverter, DefaultPayloadConverter

from wdrip.models.base.answer import read_answer


class _Json(PydanticJSONPlainPayloadConverter):
    def from_payload(self, payload: Payload, type_hint: type | None = None) -> Any:
        if isinstance(type_hint, type) and issubclass(type_hint, BaseModel):
            return read_answer(type_hint, payload.data)
        return super().from_payload(payload, type_hint)


class _Converter(CompositePayloadConverter):
    def __init__(self) -> None:
        json = _Json()
        others = DefaultPayloadConverter.default_encoding_payload_converters
        super().__init__(
            *(json if converter.encoding == json.encoding else converter for converter in others)
        )


answers_converter = replace(pydantic_data_converter, payload_converter_class=_Converter)
