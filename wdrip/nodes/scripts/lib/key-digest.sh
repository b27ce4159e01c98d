#!/bin/bash
# Hashes the keys and values of a restored etcd, which the including script reaches with `restored_etcdctl`.

# list_range FOLDER FROM END: prints each key without a lease, and its value, in base64.
list_range() {
    local from=$2 last=''
    while :; do
        restored_etcdctl get --limit=200 --write-out=json -- "$from" "$3" | tr '{' '\n' >"$1/page" || return
        # A page begins with the last key of the previous one.
        awk -F'"' -v seen="$last" '$2 == "key" && $4 "" != seen {
            value = ""
            for (i = 6; i < NF; i += 2) {
                if ($i == "lease") next
                if ($i == "value") value = $(i + 2)
            }
            print $4, value
        }' "$1/page" || return
        grep -q '"more":true' "$1/page" || return 0
        last=$(tail -1 "$1/page" | cut -d'"' -f4)
        from=$(base64 --decode <<<"$last")
    done
}

# print_key_digest FOLDER: covers WDRIP_KEY_RANGES, whose lines have a first key and an end as escapes for printf.
print_key_digest() {
    local from end digest
    digest=$(
        while read -r from end; do
            list_range "$1" "$(printf %b "$from")" "$(printf %b "$end")" </dev/null || exit
        done <<<"$WDRIP_KEY_RANGES" | awk -v file="$1/count" '{ print } END { print NR >file }' | sha256_of
    ) || return
    printf 'wdrip-keys {"sha256":"%s","keys":%s}\n' "$digest" "$(<"$1/count")"
}
