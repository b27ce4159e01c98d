#!/usr/bin/env bash
# All static checks (`make lint`); stops at the first that fails.
set -euo pipefail
cd "$(dirname "$0")/.."
PATH="$PWD/.venv/bin:$PATH"

ruff check --quiet .
ruff format --quiet --check --diff .
mypy --no-error-summary
output=$(lint-imports --no-cache 2>&1) || {
  echo "$output" >&2
  exit 1
}
find . -name .venv -prune -o -type f \( -name '*.sh' -o -path ./.ci/run \) -print0 |
  xargs -0 shellcheck --external-sources
python hack/old_bash.py wdrip/nodes/scripts/*/*.sh
echo "wdrip: lint: no findings" >&2
