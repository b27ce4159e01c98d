#!/bin/bash
# Prints a page of what rehearse-version found: a command's output is limited.
echo "wdrip-inventory $(cut -c"$WDRIP_COLUMNS" "$SANDBOX/rehearsal/$WDRIP_SIDE/inventory.encoded")."
