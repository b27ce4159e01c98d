#!/usr/bin/env bash
# All static checks (`make lint`); stops at the first that fails.
set -euo pipefail
cd "$(dirname "$0")/.."
PATH="$PWD/.venv/bin:$PATH"

# Checks the scripts that have changed since they last passed. No script sources another, so its result depends only on
# its own text, on the version of shellcheck, and on the options here.
check_shell_scripts() {
  local passed digests
  passed=.venv/shellcheck-passed-$(shellcheck --version | cat - hack/lint.sh | sha256sum | cut -c -16)
  digests=$(find . \( -name .venv -o -name .git -o -path ./build \) -prune -o \
    -type f \( -name '*.sh' -o -path ./.ci/run \) -exec sha256sum {} + | sort)
  touch "$passed"
  comm -23 - <(sort "$passed") <<<"$digests" | cut -d ' ' -f 3- | xargs -r -d '\n' shellcheck
  echo "$digests" >"$passed"
}

ruff check --quiet .
ruff format --quiet --check --diff .
mypy --no-error-summary
output=$(lint-imports --no-cache 2>&1) || {
  echo "$output" >&2
  exit 1
}
check_shell_scripts
python hack/old_bash.py wdrip/nodes/scripts/*/*.sh
echo "wdrip: lint: no findings" >&2
