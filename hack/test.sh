#!/usr/bin/env bash
# Runs the tests: `test.sh fast` those that need no real machine, `test.sh all` those first, then the rest.
set -euo pipefail
cd "$(dirname "$0")/.."

case "${1:-}" in
  fast | all) ;;
  *)
    echo "usage: hack/test.sh fast|all" >&2
    exit 2
    ;;
esac
# Tests have deadlines, since they wait for real servers: a host that stands still for a while breaks some. What failed
# must pass by itself, and both results are shown. Tests wait more than they compute: several run in parallel, each
# process with its own servers and clouds. Two cores bear two clusters of real machines.
run_tests() { # run_tests MARKS PROCESSES DISTRIBUTION
  local code=0
  .venv/bin/python -m pytest -m "$1" --numprocesses "$2" --dist "$3" --durations 15 || code=$?
  [ "$code" -eq 1 ] || return "$code"
  echo "wdrip: the failed tests run once more, one at a time, and must pass" >&2
  .venv/bin/python -m pytest -m "$1" --last-failed --last-failed-no-failures none --exitfirst
}

hack/apt-install.sh curl iproute2 openssl procps
if [ "$1" = all ]; then
  # Two versions of Kubernetes take about half an hour of both cores when nothing is cached: they are built while the
  # tests run that wait more than they compute. In a process group of its own, so that it can be ended as a whole.
  set -m
  nice -n 10 hack/prepare-machines.sh 1.20.2 1.37.3 &
  preparing=$!
  set +m
  trap 'kill -- "-$preparing" 2>/dev/null || true' EXIT
fi
run_tests "not machines" 3 worksteal
if [ "$1" = all ]; then
  wait "$preparing"
  run_tests "machines and not long" 2 loadfile
fi
