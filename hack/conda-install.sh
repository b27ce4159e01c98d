#!/usr/bin/env bash
# `conda-install.sh PROGRAM PACKAGE` prints the path of a program for the tests. If this host has none, it installs
# conda-forge's package into wdrip's cache.
set -euo pipefail

program=$1 package=$2
prefix=${WDRIP_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/wdrip}/$program
if PATH=$PATH:$prefix/bin command -v "$program"; then exit 0; fi
command -v micromamba >/dev/null || {
  echo "wdrip: the tests need $program; install it, or micromamba to fetch it" >&2
  exit 1
}
micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge "$package" >&2
echo "$prefix/bin/$program"
