"""A VPC that exists before the cluster, and outlives it."""

import re
from typing import Self

from pydantic import Field, model_validator

from wdrip.models.base.parsing import StoredDocument, field_error


class ExistingVpc(StoredDocument):
    """Use this VPC and its vSwitches instead of creating them. wdrip never changes or deletes them."""

    id: str = Field(description="Id of the VPC, e.g. `vpc-bp1a2b3c4d`.")
    vswitches: dict[str, str] = Field(
        description="Id of a vSwitch for `zoneid` and for each of `zones`, by zone, e.g. "
        "`cn-hangzhou-k: vsw-bp1a2b3c4d`."
    )

    @model_validator(mode="after")
    def _validate(self) -> Self:
        if not re.fullmatch(r"vpc-[a-z0-9]{1,60}", self.id):
            raise field_error("is not the id of a VPC", "write one such as vpc-bp1a2b3c4d", "id")
        for vswitch in self.vswitches.values():
            if not re.fullmatch(r"vsw-[a-z0-9]{1,60}", vswitch):
                problem = f"{vswitch!r} is not the id of a vSwitch"
                raise field_error(problem, "write one such as vsw-bp1a2b3c4d", "vswitches")
        return self

    def require_fit(self, zones: tuple[str, ...], *, has_range: bool) -> None:
        """Raise a field error unless `vpccidr` is set and the vSwitches match the cluster's zones exactly."""
        if not has_range:
            raise field_error("is missing", f"write the range of {self.id}", "vpccidr")
        if missing := [zone for zone in zones if zone not in self.vswitches]:
            remedy = f"add `{missing[0]}: vsw-…`"
            raise field_error(f"has no vSwitch for zone {missing[0]}", remedy, "vpc.vswitches")
        if unused := [zone for zone in self.vswitches if zone not in zones]:
            remedy = "add it to iaas.zones, or remove its vSwitch"
            raise field_error(f"{unused[0]!r} is not a zone of the cluster", remedy, "vpc.vswitches")
