#!/usr/bin/env bash
# `test.sh fast` runs lint, and the fast tests in a random order. `test.sh all` runs lint and every test that is not
# marked `long`.
set -euo pipefail
cd "$(dirname "$0")/.."

case "${1:-}" in
  fast | all) ;;
  *)
    echo "usage: hack/test.sh fast|all" >&2
    exit 2
    ;;
esac
# Without bytecode, every process and subprocess would compile the tests again.
unset PYTHONDONTWRITEBYTECODE
pytest=(.venv/bin/python -m pytest)
work=$(mktemp -d)
background=()
trap 'kill -- "${background[@]}" 2>/dev/null || true; rm -rf "$work"' EXIT

# Starts a command in a process group of its own, so that it can be stopped as a whole.
start_in_background() {
  set -m
  "$@" </dev/null &
  set +m
  background+=("-$!")
}

run_tests() {
  # More processes than cores, because many tests wait for a server.
  "${pytest[@]}" -m "not machines and not long $1" --numprocesses "${PROCESSES:-4}" --dist loadfile --durations 15 "${@:2}"
}

# A host that stalls can make real machines miss a deadline. So a test on machines, and no other, gets a second run.
run_machine_tests() {
  local code=0 arguments=(-m "machines and not long" --override-ini "cache_dir=$work/cache")
  # Two cores are enough for two clusters.
  "${pytest[@]}" "${arguments[@]}" --numprocesses 2 --dist loadfile --durations 15 \
    --junitxml "$work/results.xml" || code=$?
  [ "$code" -eq 1 ] || return "$code"
  # A search may not find the same wrong state again.
  ! grep -qs 'message="[a-z_.]*WrongStateError' "$work/results.xml" || return 1
  .venv/bin/python -c 'import json, sys; print(*json.load(sys.stdin), sep="\n")' \
    <"$work/cache/v/cache/lastfailed" >"$work/repeated"
  echo "wdrip: the failed tests run once more, one at a time, and must pass" >&2
  code=0
  "${pytest[@]}" "${arguments[@]}" --last-failed --last-failed-no-failures none --exitfirst || code=$?
  echo "wdrip: these tests on machines failed in their first run:" >&2
  sed 's/^/  /' "$work/repeated" >&2
  return "$code"
}

hack/apt-install.sh curl gawk iproute2 mawk openssl procps
start_in_background hack/lint.sh
linting=$!
# In a fresh clone, compile the tests once: otherwise all processes do it at the same time. The run reports errors.
compgen -G 'tests/__pycache__/test_*-pytest-*.pyc' >/dev/null || "${pytest[@]}" --collect-only -qq >/dev/null || true
code=0
if [ "$1" = fast ]; then
  WDRIP_TEST_SEED=${WDRIP_TEST_SEED:-$RANDOM} run_tests "and not slow" --no-loadscope-reorder || code=$?
else
  # The test of the worker's unit needs systemd-analyze.
  hack/apt-install.sh systemd
  run_tests "" || code=$?
fi
wait "$linting" || {
  echo "wdrip: lint failed: its findings are above the tests' output, and 'make lint' shows them again" >&2
  exit 1
}
[ "$code" -eq 0 ] || exit "$code"
if [ "$1" = all ]; then
  # Not beside the tests above: with nothing cached, this takes both cores for about half an hour.
  hack/prepare-machines.sh 1.20.2 1.37.3
  run_machine_tests
fi
