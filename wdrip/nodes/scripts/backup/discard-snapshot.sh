#!/bin/bash
# Deletes the machine's snapshot file, after the backup was indexed or abandoned.
rm -rf "${SNAPSHOTS:?}/$WDRIP_DATE"
say "discarded"
