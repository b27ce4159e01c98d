#!/bin/bash
# Fetches the secrets that were encrypted to this machine and puts them in place.
work=$PRIVATE/secrets

umask 077
mkdir -p "$work/files"
say "fetching the encrypted secrets"
rm -f "$work/archive.cms"
download "$work/archive.cms"

openssl cms -decrypt -inform DER -in "$work/archive.cms" -binary \
    -recip /var/lib/wdrip/identity.crt -inkey /var/lib/wdrip/identity.key -out "$work/archive.tar" 2>/dev/null ||
    fail "$SECRETS_CORRUPTED" "secrets rejected: they were not encrypted to this machine's certificate"
has_sha256 "$work/archive.tar" "$WDRIP_SHA256" ||
    fail "$SECRETS_CORRUPTED" "secrets rejected: they are not the ones that were sent (sha256 differs)"

tar --extract --file "$work/archive.tar" --directory "$work/files" --no-same-owner
others=$(cd "$work/files" && find . ! -type d ! \( -type f \( -path './etc/kubernetes/pki/*' -o -path './etc/etcd/pki/*' \
    -o -path './etc/wdrip/bootstrap-token' -o -path './etc/wdrip/bootstrap.crt' -o -path './etc/wdrip/bootstrap.key' \
    -o -path './etc/wdrip/backup.key' -o -path './etc/kubernetes/audit/policy.json' \
    -o -path './var/lib/wdrip/setup/*' -o -path './etc/wdrip/rotation/*' \
    -o -path './etc/wdrip/rehearsal/*' -o -path './var/lib/kubelet/pki/kubelet.*' \) \) -print)
[[ -z $others ]] || fail "$SECRETS_CORRUPTED" "secrets rejected: unexpected members: ${others//$'\n'/ }"

cd "$work/files" || exit
count=$(find . -type f | wc -l)
# The API server trusts etcd's CA; its pod sees /etc/kubernetes/pki only.
etcd_ca=etc/etcd/pki/ca.crt
[[ -f $etcd_ca ]] || etcd_ca=/$etcd_ca
[[ ! -f $etcd_ca ]] || install -D "$etcd_ca" etc/kubernetes/pki/etcd/ca.crt

# Like write_file, but with one sync for all files: each sync is slow while container images are being imported.
changed=()
while IFS= read -r file; do
    ! cmp -s "$file" "/$file" || continue
    [[ -d /${file%/*} ]] || mkdir -p "/${file%/*}"
    install --mode=600 "$file" "/$file.new"
    changed+=("/$file.new")
done < <(find . -type f -printf '%P\n')
sync_paths ${changed[@]+"${changed[@]}"}
# The launcher syncs the directories.
for file in ${changed[@]+"${changed[@]}"}; do mv -f "$file" "${file%.new}"; done
rm -rf "$work"
say "$count files are in place"
