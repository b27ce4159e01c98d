"""The tests of mypy_model_copy.py, which `make lint` runs: mypy fails if a `type: ignore` is not needed."""

from typing import Self

from pydantic import BaseModel

from wdrip.models.reconcile.decision import Decision
from wdrip.planning.pools.shrink import with_target
from workflows.cluster.managed import ManagedCluster


class Named(BaseModel):
    name: str

    def rejects_a_misspelt_key_of_self(self) -> Self:
        return self.model_copy(update={"nmae": "a"})  # type: ignore[model-update]


class Pool(Named):
    zones: tuple[str, ...]


def accepts_own_and_inherited_fields(pool: Pool, named: Named) -> None:
    pool.model_copy(update={"name": "a", "zones": (), **dict(named)})


def rejects_a_misspelt_key_and_a_wrong_type(pool: Pool) -> None:
    pool.model_copy(update={"zone": ()})  # type: ignore[model-update]
    pool.model_copy(update={"zones": ["a"]})  # type: ignore[model-update]


def rejects_the_fields_of_another_model(named: Named, pool: Pool) -> None:
    named.model_copy(update=dict(pool))  # type: ignore[model-update]


def follows_variables(pool: Pool) -> None:
    merged = {"name": "a"}
    assigned = {"name": "a"}
    if pool.zones:
        merged |= {"nmae": "a"}
        assigned["nmae"] = "a"
    pool.model_copy(update={**merged})  # type: ignore[model-update]
    pool.model_copy(update={"name": "a"} | assigned)  # type: ignore[model-update]


def _misspelt() -> dict[str, str]:
    return {"nmae": "a"}


def follows_functions(pool: Pool, decision: Decision, cluster: ManagedCluster) -> None:
    pool.model_copy(update=_misspelt())  # type: ignore[model-update]
    with_target(decision, nmae="a")  # type: ignore[model-update]
    cluster.update_record(nmae="a")  # type: ignore[model-update]


def reports_keys_that_it_cannot_determine(pool: Pool, key: str, **fields: str) -> None:
    pool.model_copy(update={key: "a"})  # type: ignore[computed-keys]
    pool.model_copy(update=fields)  # type: ignore[computed-keys]
