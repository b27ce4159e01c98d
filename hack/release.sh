#!/usr/bin/env bash
# Turns the wheel that `make wheel` built into a release: its files in FOLDER/release, and FOLDER/release-notes.md.
# The release's install.sh gets the address at which GitHub serves these files, so that it needs no argument.
set -euo pipefail

reject() {
  echo "wdrip: $1" >&2
  exit 2
}

[[ $# == [23] ]] || reject "usage: hack/release.sh TAG REPOSITORY-URL [FOLDER]"
root=$(dirname "$0")/..
tag=$1 repository=${2%/} folder=${3:-$root/dist}
version=$(sed -n 's/^__version__ = "\(.*\)"$/\1/p' "$root/wdrip/__init__.py")
wheel=wdrip-$version-py3-none-any.whl
address=$repository/releases/download/$tag
notes=$(awk -v version="$version" '/^## / { found = ($2 == version); next } found' "$root/CHANGELOG.md")

[ "$tag" = "v$version" ] || reject "TAG: $tag differs from the version $version; use v$version, or set the version first"
# The address becomes part of a public script, so it must have neither a password nor characters that need quoting.
[[ $repository =~ ^https?://[A-Za-z0-9._:/-]+$ ]] ||
  reject "REPOSITORY-URL: is not a plain URL; write it as https://HOST/OWNER/NAME"
[ -n "$notes" ] || reject "CHANGELOG.md: has no notes for $version; give the unreleased section its version"
[ -f "$folder/$wheel" ] || reject "FOLDER: has no $wheel; check the version in pyproject.toml, and run 'make wheel'"

release=$folder/release
rm -rf "$release"
mkdir "$release"
cp "$folder/$wheel" "$release"
cp "$root/requirements/build.txt" "$release/requirements-build.txt"
cp "$root/requirements/runtime.txt" "$release/requirements-runtime.txt"
sed "s|^published=''$|published='$address/SHA256SUMS'|" "$root/install.sh" >"$release/install.sh"
(cd "$release" && sha256sum install.sh requirements-*.txt "$wheel" >SHA256SUMS)

# The notes are shown outside the repository, so their relative links become absolute.
cat >"$folder/release-notes.md" <<EOT
$(sed -E -e 's|\]\(#|](CHANGELOG.md#|g' -e "s|\]\(([^):]+)\)|]($repository/blob/$tag/\1)|g" <<<"$notes")

### Installation
\`\`\`bash
curl -fsSL --retry 3 $address/install.sh | sudo bash
\`\`\`
EOT
echo "wdrip: wrote $release and $folder/release-notes.md" >&2
