"""protect by its `main(argv)`: a protected cluster is not deleted."""

import pytest

from starters import create, delete, get, protect
from tests.starters.conftest import Person
from wdrip import names

Output = pytest.CaptureFixture[str]


def test_a_protected_cluster_is_deleted_only_after_the_protection_ended(
    person: Person, name: str, capsys: Output
) -> None:
    assert create.main(["--config", person.cluster_file(name), "--wait"]) == 0
    record = person.world.index[name]
    person.bucket.put(names.cluster_key(name), record.model_dump_json(by_alias=True).encode())
    assert protect.main([name]) == 0
    assert f"cluster {name} is protected from deletion" in capsys.readouterr().err

    assert delete.main([name, "--yes", "--force"]) == 2
    said = capsys.readouterr().err
    assert f"{name} is protected from deletion; `wdrip protect {name} --off` removes the protection" in said

    assert protect.main([name, "--off"]) == 0
    capsys.readouterr()
    assert get.main(["-r", "operations", name]) == 0
    listed = capsys.readouterr().out
    assert "deletion protection on" in listed
    assert "deletion protection off" in listed
    assert delete.main([name, "--yes", "--wait"]) == 0
