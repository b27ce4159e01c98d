#!/bin/bash
# Keeps WDRIP_TEXT as the piece WDRIP_PIECE of a launcher that is too long for one command. See join-pieces.sh.
set -euo pipefail
umask 077
# In memory, because a piece may hold a pre-signed URL, and the disk may be full.
mkdir -p /run/wdrip-pieces
cd /run/wdrip-pieces
# The pieces of launches that never arrived.
find . -type f -mmin +5 -delete 2>/dev/null || true
printf %s "$WDRIP_TEXT" >"$WDRIP_PIECE.new"
mv "$WDRIP_PIECE.new" "$WDRIP_PIECE"
