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

count=0
while IFS= read -r file; do
    write_file "/$file" 600 <"$work/files/$file" >/dev/null
    count=$((count + 1))
done < <(cd "$work/files" && find . -type f -printf '%P\n')

# The API server trusts etcd's CA; its pod sees /etc/kubernetes/pki only.
if [[ -f /etc/etcd/pki/ca.crt ]]; then
    write_file /etc/kubernetes/pki/etcd/ca.crt 600 </etc/etcd/pki/ca.crt >/dev/null
fi
rm -rf "$work"
say "$count files are in place"
