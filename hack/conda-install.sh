#!/usr/bin/env bash
# Prints the path of actionlint for the tests. If this host has none, installs conda-forge's into wdrip's cache.
set -euo pipefail

prefix=${WDRIP_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/wdrip}/actionlint
if PATH=$PATH:$prefix/bin command -v actionlint; then exit 0; fi
command -v micromamba >/dev/null || {
  echo "wdrip: the tests need actionlint; install it, or micromamba to fetch it" >&2
  exit 1
}
micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge 'actionlint=1.7' >&2
echo "$prefix/bin/actionlint"
