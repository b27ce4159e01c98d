#!/usr/bin/env bash
# Installs wdrip into a Python environment of its own, and links the command.
#
# Each version of the worker's code gets its own environment, named by its build id: clusters are pinned to that
# code, so an installation must never change it under a running worker.
#
# macOS has bash 3.2 and BSD's tools, so use no GNU options, and no arrays: an empty one fails there under `set -u`.
#
# The braces make the shell read the whole script first, so that a download that breaks off runs nothing.
{
set -eu

# In a release's copy of this script, hack/release.sh sets this to the URL of the release's SHA256SUMS.
published=''

usage() {
  cat <<'EOT'
usage: install.sh [--prefix DIR] [--bin DIR] [--local] [SOURCE]

  SOURCE        a checkout, a wheel, a git URL with an optional #BRANCH or
                #TAG, or the URL or path of a release's SHA256SUMS; by default
                the release or the checkout that has this script
  --prefix DIR  where the environments are; default /opt/wdrip
  --bin DIR     where the link `wdrip` is; default /usr/local/bin
  --local       also install what `wdrip up` needs

$PYTHON names the interpreter, 3.11 or later; default python3.
EOT
}

reject() {
  echo "wdrip: $1" >&2
  exit 2
}

absolute_path() {
  "$python" -c 'import os, sys; sys.stdout.buffer.write(os.fsencode(os.path.realpath(sys.argv[1])))' "$1"
}

require_writable() {
  local folder="$2"
  while [ ! -e "$folder" ]; do folder=$(dirname "$folder"); done
  if [ ! -d "$folder" ] || [ ! -w "$folder" ]; then
    reject "$1: cannot write to $2; use sudo, or name another folder"
  fi
}

# Copies a file from beside the release's SHA256SUMS into $work. The messages omit the URL, which may have a password.
download() {
  local from="${source%SHA256SUMS}$1" redirects='=https'
  case $source in
    http://*) redirects='=http,https' ;;
    *://*) ;;
    *)
      cp -- "$from" "$work/$1" 2>/dev/null || reject "SOURCE: cannot read $from; put all files of the release there"
      return
      ;;
  esac
  command -v curl >/dev/null || reject "SOURCE: a release's URL needs curl; install it"
  curl --fail --silent --show-error --globoff --location --proto-redir "$redirects" --retry 3 \
    --connect-timeout 20 --speed-time 30 --speed-limit 100 --output "$work/$1" --url "$from" ||
    reject "SOURCE: cannot download $1; try again, or name the SHA256SUMS of a mirror (in a pipe: bash -s -- URL/SHA256SUMS)"
}

download_verified() {
  local checksum
  download "$1"
  # Not every macOS has sha256sum.
  checksum=$("$python" -I -c 'import hashlib, sys; print(hashlib.sha256(sys.stdin.buffer.read()).hexdigest())' <"$work/$1")
  grep -Fqx "$checksum  $1" "$work/SHA256SUMS" ||
    reject "SOURCE: $1 does not match SHA256SUMS; try again, or use another copy of the release"
}

unpack_wheel() {
  "$python" -m zipfile --extract "$1" "$work/source" 2>/dev/null || reject "SOURCE: $1 is not a wheel; check the path"
}

fetch_release() {
  local wheel name
  download SHA256SUMS
  wheel=$(LC_ALL=C sed -n 's/^[0-9a-f]*  \(wdrip-[A-Za-z0-9._+-]*\.whl\)$/\1/p' "$work/SHA256SUMS")
  case $wheel in
    '' | *[[:space:]]*) reject "SOURCE: SHA256SUMS does not list exactly one wheel of wdrip; check the address, and any proxy" ;;
  esac
  download_verified "$wheel"
  mkdir -p "$work/source/requirements"
  for name in build.txt runtime.txt; do
    download_verified "requirements-$name"
    mv "$work/requirements-$name" "$work/source/requirements/$name"
  done
  package=$work/$wheel
  unpack_wheel "$package"
}

# Puts the code into $work/source, and sets $package to what pip installs.
fetch() {
  package=$work/source
  case $source in
    SHA256SUMS | */SHA256SUMS) fetch_release ;;
    *://* | git@*)
      command -v git >/dev/null || reject "SOURCE: a git URL needs git; install it, or name a release's SHA256SUMS"
      local url="${source#git+}" branch=''
      case $url in *'#'*) branch=--branch=${url#*#} ;; esac
      git -c advice.detachedHead=false clone --quiet --depth 1 ${branch:+"$branch"} -- "${url%%#*}" "$package" ||
        reject "SOURCE: cannot be cloned; check the URL and your access to it, or name a release's SHA256SUMS"
      ;;
    *.whl)
      unpack_wheel "$source"
      package=$(absolute_path "$source")
      ;;
    *)
      [ -f "$source/wdrip/build_id.py" ] || reject "SOURCE: $source is not a checkout of wdrip; see --help"
      # A copy, because pip leaves a build folder in the source, and would reuse a stale one.
      mkdir "$package"
      local entry
      for entry in "$source"/*; do
        case ${entry##*/} in
          build | tests | *.egg-info) ;;
          *) cp -RP "$entry" "$package" ;;
        esac
      done
      ;;
  esac
  [ -f "$work/source/wdrip/build_id.py" ] || reject "SOURCE: is not wdrip; see --help"
}

pip_install() {
  local environment="$1"
  shift
  "$environment/bin/python" -m pip --disable-pip-version-check install --quiet "$@" || {
    echo "wdrip: pip failed, as shown above; if it cannot reach its index, name a mirror in \$PIP_INDEX_URL" >&2
    exit 1
  }
}

install_into() {
  local pinned="$work/source/requirements" option=''
  if [ -d "$pinned" ]; then
    option=--no-build-isolation
    pip_install "$1" --require-hashes --requirement "$pinned/build.txt"
    pip_install "$1" --require-hashes ${option:+"$option"} --requirement "$pinned/runtime.txt"
    # The environment may be in use, so try the new command before it replaces the old one.
    (cd "$work/source" && "$1/bin/python" -B -m starters version >/dev/null) || exit 1
  fi
  # Forced: the command's code may differ although version and build id are the same.
  pip_install "$1" ${option:+"$option"} --force-reinstall --no-deps "$package"
  if [ ! -d "$pinned" ] || [ -n "$extra" ]; then
    pip_install "$1" ${option:+"$option"} "$package$extra"
  fi
  "$1/bin/wdrip" version >/dev/null
}

main() {
  local prefix='' bin=''
  source='' extra='' python=${PYTHON:-python3}
  while [ $# -gt 0 ]; do
    case $1 in
      --prefix | --bin)
        [ -n "${2:-}" ] || reject "$1: needs a folder; see --help"
        if [ "$1" = --prefix ]; then prefix=$2; else bin=$2; fi
        shift
        ;;
      --local) extra='[local]' ;;
      -h | --help) usage && return ;;
      -*) reject "$1: is not an option; see --help" ;;
      *)
        [ -z "$source" ] || reject "SOURCE: two are given; name one"
        source=$1
        ;;
    esac
    shift
  done
  source=${source:-$published}
  if [ -z "$source" ]; then
    [ -f "${BASH_SOURCE[0]:-}" ] || reject "SOURCE: is needed when a checkout's script is piped; add: -s -- GIT-URL"
    source=$(dirname "${BASH_SOURCE[0]}")
  fi
  "$python" -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null ||
    reject "PYTHON: $python is not Python 3.11 or later; install one, and name it in \$PYTHON"
  "$python" -c 'import ensurepip, venv' 2>/dev/null ||
    reject "PYTHON: $python cannot make environments; install python3-venv"
  if [ -n "$prefix" ]; then prefix=$(absolute_path "$prefix"); else prefix=/opt/wdrip; fi
  if [ -n "$bin" ]; then bin=$(absolute_path "$bin"); else bin=/usr/local/bin; fi
  require_writable --prefix "$prefix"
  require_writable --bin "$bin"
  if [ -e "$bin/wdrip" ] && [ ! -L "$bin/wdrip" ]; then
    reject "--bin: $bin/wdrip is another program; move it away, or name another folder"
  fi

  # The worker's user must be able to read it, and pip must not take other copies of wdrip for this one.
  umask 022
  unset PYTHONPATH
  work=$(mktemp -d) unfinished=''
  trap 'rm -rf "$work" ${unfinished:+"$unfinished"}' EXIT
  fetch
  local build environment
  build=$(cd "$work/source" && "$python" -B -c 'from wdrip.build_id import build_id; print(build_id({}))')
  environment=$prefix/$build
  echo "wdrip: installing into $environment (about a minute)" >&2
  if [ ! -x "$environment/bin/python" ]; then
    unfinished=$environment
    "$python" -m venv "$environment"
  fi
  install_into "$environment"
  unfinished=''
  "$environment/bin/python" -c 'import crcmod._crcfunext' 2>/dev/null ||
    echo "wdrip: note: without gcc and Python's headers, uploads skip OSS's CRC check" >&2
  mkdir -p "$bin"
  ln -sfn "$environment/bin/wdrip" "$bin/wdrip"
  echo "wdrip: installed $bin/wdrip" >&2
  echo "wdrip: its worker is $environment/bin/wdrip-worker" >&2
}

main "$@"
}
