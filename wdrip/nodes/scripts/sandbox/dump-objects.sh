#!/bin/bash
# Lists objects from the API server in the sandbox's network, and uploads them compressed and encrypted.
# wdrip/store/dumps.py describes the format.
discovery=$SANDBOX/open/discovery
work=$SNAPSHOTS/$WDRIP_DATE
export KUBECONFIG=$WDRIP_KUBECONFIG
trap 'rm -rf "$work"' EXIT

# Prints "NAME PATH" for each requested list.
select_lists() {
    awk -v scope="$WDRIP_NAMESPACE" -v added=" $WDRIP_CLUSTER_RESOURCES " -v excluded=" $WDRIP_EXCLUDE " '
        index(excluded, " " $1 " ") || (scope != "" && !$4 && !index(added, " " $1 " ")) { next }
        { print $1, ($2 ~ /\// ? "/apis/" : "/api/") $2 (scope != "" && $4 ? "/namespaces/" scope : "") "/" $3 }
    ' "$discovery/resources"
}

# print_line PREFIX FILE: JSON has no line break within a string.
print_line() {
    printf '%s ' "$1"
    tr -d '\n' <"$2"
    echo
}

print_dump() {
    local file name page
    for file in "$discovery"/*.json; do
        print_line discovery "$file"
    done
    awk '{ print "resource", $1, $2 }' "$discovery/resources"
    while read -r name _; do
        [[ ! -e $work/$name@failed ]] || print_line "unreadable $name" "$work/$name@failed"
    done <"$work/lists"
    while read -r name _; do
        [[ ! -e $work/$name@failed ]] || continue
        page=1
        while [[ -e $work/$name@$page ]]; do
            print_line "page $name" "$work/$name@$page"
            page=$((page + 1))
        done
    done <"$work/lists"
    echo end
}

use_package "$WDRIP_PACKAGE"
rm -rf "$work"
mkdir "$work"
prepare_client
[[ -e $discovery/resources ]] || discover "$discovery"
say "listing the objects"
select_lists >"$work/lists"
list_all "$work"
print_dump | gzip -1 >"$work/dump"
cipher -e "$work/dump" "$work/dump.enc"
size=$(stat -c %s "$work/dump.enc")
((size <= WDRIP_PART_BYTES)) || fail "$NO_SPACE" "the objects take $size bytes, more than one upload; select a namespace"
send "$work/dump.enc"
printf 'wdrip-encrypted {"sha256":"%s","size":%s}\n' "$(sha256_of "$work/dump.enc")" "$size"
