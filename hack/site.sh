#!/usr/bin/env bash
# `site.sh build|serve [OPTION...]` runs MkDocs with a local copy of Mermaid (`make site`, `make site-serve`).
# Without that copy, the theme would load Mermaid from another host.
set -euo pipefail
cd "$(dirname "$0")/.."

version=11.17.2
sha256=28302a2f6bd556bfd223acff76a1fd511bcc9e6f1cac1bad91b904469aeca102
cache=${WDRIP_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/wdrip}
export WDRIP_MERMAID=$cache/mermaid-$version

if [ ! -d "$WDRIP_MERMAID" ]; then
  command -v npm >/dev/null || hack/apt-install.sh npm
  mkdir -p "$cache"
  (
    work=$(mktemp -d -p "$cache")
    trap 'rm -rf "$work"' EXIT
    archive=$work/$(npm pack --loglevel error --pack-destination "$work" "@mermaid-js/tiny@$version")
    sha256sum --check --quiet <<<"$sha256  $archive"
    tar -xzf "$archive" -C "$work"
    mv -T "$work/package" "$WDRIP_MERMAID"
  )
fi
exec .venv/bin/python -m mkdocs "$@"
