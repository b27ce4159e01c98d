"""What wdrip may do about a lost quorum."""

from typing import Annotated, Self

from pydantic import BeforeValidator, Field, StrictInt, model_validator

from wdrip.models.base.parsing import StoredDocument, field_error
from wdrip.models.base.times import duration_to_seconds


class QuorumLossPolicy(StoredDocument):
    """What wdrip does when a cluster has permanently lost its quorum."""

    act_after_seconds: (
        Annotated[StrictInt, Field(le=366 * 86_400), BeforeValidator(duration_to_seconds)] | None
    ) = Field(
        None,
        alias="actAfterSeconds",
        description="Recover without approval once the quorum has been lost for this many seconds, at least "
        "300; by default wdrip waits for `wdrip approve`.",
    )

    @model_validator(mode="after")
    def _validate(self) -> Self:
        # Machines that were all restarted together return on their own within this time.
        if self.act_after_seconds is not None and self.act_after_seconds < 300:
            raise field_error("is less than five minutes", "write 300 or more", "actAfterSeconds")
        return self
