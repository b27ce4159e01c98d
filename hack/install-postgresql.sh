#!/usr/bin/env bash
# Prints the folder of PostgreSQL's server programs for the tests. If this host has none, installs Debian's.
set -euo pipefail

pattern='/usr/lib/postgresql/*/bin/initdb'
if ! compgen -G "$pattern" >/dev/null; then
  "$(dirname "$0")/apt-install.sh" postgresql
  # The package enables a service, which would start with the next boot. The tests start their own.
  update-rc.d postgresql disable >&2
fi
dirname "$(compgen -G "$pattern" | sort --version-sort | tail -n 1)"
