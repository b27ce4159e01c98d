#!/usr/bin/env bash
# Installs Debian's nginx for the tests, unless this host has one.
set -euo pipefail

if [ ! -x /usr/sbin/nginx ]; then
  "$(dirname "$0")/apt-install.sh" nginx
  # The package enables a service, which would start with the next boot. The tests start their own.
  update-rc.d nginx disable >&2
fi
