#!/usr/bin/env bash
# Prints each figure as a ratio to its baseline (`make bench`); fails when one is over its limit.
# Arguments: parts to measure, e.g. `create backup`; without any, all.
set -euo pipefail
cd "$(dirname "$0")/.."

hack/prepare-machines.sh 1.37.3
exec .venv/bin/python -m benchmarks.figures "$@"
