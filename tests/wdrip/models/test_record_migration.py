"""The options that 0.6.0 left out of a record while they were off."""

import copy
import json

from tests.wdrip.models.records import record
from wdrip.models.migrations.record import migrate_record


def options(config):
    kubernetes, disks = config["kubernetes"], (config["iaas"]["disk"], config["iaas"]["etcdDisk"])
    return kubernetes["encryptSecrets"], kubernetes["reserveResources"], *(d["encrypted"] for d in disks if d)


def test_every_configuration_of_an_old_record_has_them_off():
    config = {"kubernetes": {}, "iaas": {"disk": {}, "etcdDisk": {"size": "40G"}}}
    holder = {"config": config}
    change = {"origin": holder, "previous": holder, "stages": [{"template": None}, {"template": holder}]}
    stored = {**holder, "change": change, "way_back": {"old": holder, "new": holder}}
    before = copy.deepcopy(stored)

    migrated = migrate_record(stored)

    change, way_back = migrated["change"], migrated["way_back"]
    holders = migrated, change["origin"], change["previous"], change["stages"][1]["template"]
    assert [options(one["config"]) for one in (*holders, *way_back.values())] == [(False,) * 4] * 6
    assert stored == before


def test_an_option_that_is_on_stays_on():
    kubernetes = {"encryptSecrets": True, "reserveResources": True}
    config = {"kubernetes": kubernetes, "iaas": {"disk": {"encrypted": True}, "etcdDisk": None}}
    assert options(migrate_record({"config": config})["config"]) == (True, True, True)


def test_a_new_record_names_them():
    assert options(json.loads(record([]).model_dump_json())["config"]) == (False, False, False)
