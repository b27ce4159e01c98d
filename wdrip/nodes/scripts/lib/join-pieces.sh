#!/bin/bash
# Runs a launcher that was compressed and cut into pieces. WDRIP_TEXT is the last piece. The WDRIP_PIECES others are
# named after WDRIP_LAUNCH, and their commands (keep-piece.sh) may still be on their way.
set -euo pipefail

# Leaves half of the time for sending the pieces again.
take_pieces() {
    local number piece
    for ((number = 0; number < WDRIP_PIECES; number++)); do
        piece=/run/wdrip-pieces/$WDRIP_LAUNCH.$number
        while [[ ! -e $piece ]] && ((SECONDS <= WDRIP_WAIT / 2)); do sleep 0.05; done
        cat "$piece" || true
        rm -f "$piece"
    done
    printf %s "$WDRIP_TEXT"
}

# gzip's checksum finds a missing or damaged piece before anything runs.
text=$(take_pieces)
launcher=$(printf %s "$text" | base64 --decode | gzip --decompress) || {
    code=$?
    # Sending it again does not help if the image lacks a program.
    ((code != 127)) || exit "$code"
    echo "ERROR: the script of $WDRIP_NAME arrived incomplete or damaged; check that /run has free space"
    exit "$SCRIPT_DAMAGED"
}
eval "$launcher"
