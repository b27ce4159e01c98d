"""Changes the backup keys of a machine, and watches the arguments of its openssl."""

from tests.wdrip.security.generations import bundle_when
from wdrip.nodes.secret_files import BACKUP_KEY_FILE
from wdrip.security.machine_files import sandbox_archive

OPENSSL = """#!/bin/bash
echo "$*" >>/run/arguments
/usr/bin/openssl "$@" || exit
[[ $2 != -e || ! -e /run/next-key ]] || mv /run/next-key /run/key
"""


def give_keys(machine, state):
    machine.path("/run/keys.tar").write_bytes(sandbox_archive(bundle_when(state)))
    install = "tar -xf /run/keys.tar -C /etc && cp -r /etc/etc/wdrip/rotation /etc/wdrip"
    assert machine.run(f"{install} && mv /etc/{BACKUP_KEY_FILE} /{BACKUP_KEY_FILE}").code == 0


def assert_no_key_in_arguments(machine):
    arguments = machine.path("/run/arguments").read_text()
    assert not [key for key in bundle_when("completed").backup_keys if key in arguments]
