#!/bin/bash
# Uploads a file in parts of WDRIP_PART_BYTES, each to the pre-signed URL in PRIVATE/part-NUMBER. The response body is
# discarded, because an error repeats what was signed. Each uploaded part's MD5 is stored, so that the part is not
# uploaded again, and printed, so that the bucket assembles exactly these parts.

# md5_file NUMBER: prints the path of the file with an uploaded part's MD5.
md5_file() {
    echo "$SNAPSHOTS/$WDRIP_DATE/sent.$WDRIP_UPLOAD.$1"
}

# read_part WHOLE FILE OFFSET BYTES: streams that part of the file, without a copy on disk. If the file is still
# shorter, follows it until WHOLE exists or it has not grown for 30 s, and then returns 3.
read_part() {
    local at=$3 end=$(($3 + $4)) size idle=0
    while :; do
        # Checked before the size: a complete file no longer grows.
        [[ ! -e $1 ]] || idle=60
        size=$(stat -c %s "$2") || return 3
        ((size < end)) || size=$end
        dd if="$2" bs=64K iflag=skip_bytes,count_bytes skip="$at" count=$((size - at)) status=none || return
        ((size < end)) || return 0
        idle=$((size > at ? 0 : idle + 1)) at=$size
        ((idle < 60)) || return 3
        sleep 0.5
    done
}

# put NUMBER WHOLE FILE OFFSET BYTES: uploads one part, retrying server errors. The ETag is its MD5.
put() {
    local config=$PRIVATE/part-$1 file=$3 offset=$4 bytes=$5 attempt status='' code etag
    { read_part "${@:2}" || true; } | openssl dgst -md5 -r | cut -d' ' -f1 >"$config.md5" &
    for attempt in 1 2 3 4 5; do
        code=0
        # curl does not know the length of standard input, and would use chunked encoding. It is killed if the part
        # ends early, because the server would wait for the rest.
        status=$(
            curl=$BASHPID
            exec curl --config "$config" --silent --show-error --upload-file - \
                --header "Content-Length: $bytes" --header "Transfer-Encoding:" --connect-timeout 10 \
                --speed-limit 1024 --speed-time 30 --dump-header "$config.answer" --output /dev/null \
                --write-out '%{http_code}' < <(read_part "${@:2}" || (($? != 3)) || kill "$curl")
        ) || code=$?
        [[ $code == 0 && $status == 200 ]] && break
        say "part $1, attempt $attempt: HTTP status ${status:-none}, curl's exit code $code"
        # Rejected: the URL has expired or is for something else; retrying it cannot help.
        [[ $status != 4* || $status == 408 || $status == 429 ]] || break
        # The file may end before this part does. upload-parts then sends it with its real length.
        (($(stat -c %s "$file") >= offset + bytes)) || break
        ((attempt == 5)) || sleep 2
    done
    wait
    [[ $code == 0 && $status == 200 ]] ||
        fail "$UPLOAD_FAILED" "upload failed: HTTP status ${status:-none}, curl's exit code $code"
    etag=$(tr -d '\r"' <"$config.answer" | sed -n 's/^etag: *//Ip' | tail -1)
    [[ ${etag,,} == "$(<"$config.md5")" ]] ||
        fail "$UPLOAD_FAILED" "upload failed: what arrived has MD5 ${etag,,}, not $(<"$config.md5")"
    mv "$config.md5" "$(md5_file "$1")"
}

# send_parts WHOLE GROWING EXPECTED NUMBER...: uploads parts of the file GROWING. The file WHOLE appears when GROWING is
# complete. A part that ends within the EXPECTED size starts with its first byte. Parts beyond the end are skipped.
send_parts() {
    local whole=$1 growing=$2 expected=$3 number complete size offset bytes
    shift 3
    for number in "$@"; do
        [[ ! -s $(md5_file "$number") ]] || continue
        offset=$(((number - 1) * WDRIP_PART_BYTES))
        while :; do
            # Checked before the size: a complete file no longer grows.
            [[ -e $whole ]] && complete=yes || complete=no
            size=$(stat -c %s "$growing")
            [[ $complete == yes ]] || size=$((size > offset && size < expected ? expected : size))
            bytes=$((size - offset < WDRIP_PART_BYTES ? size - offset : WDRIP_PART_BYTES))
            [[ $complete == no && $bytes -lt $WDRIP_PART_BYTES ]] || break
            sleep 0.5
        done
        ((bytes > 0)) || return 0
        say "sending part $number, $bytes bytes"
        put "$number" "$whole" "$growing" "$offset" "$bytes"
    done
}

# begin_sending WHOLE GROWING [EXPECTED]: uploads WDRIP_PARTS in two background processes, whose ids are in `sending`.
# One reads and hashes while the other uploads; more would compete with etcd for the disk.
begin_sending() {
    local rows=('' '') turn=0 number row
    for number in $WDRIP_PARTS; do
        rows[turn]+=" $number"
        turn=$((1 - turn))
    done
    sending=()
    for row in "${rows[@]}"; do
        # shellcheck disable=SC2086 # several numbers
        send_parts "$1" "$2" "${3:-0}" $row &
        sending+=($!)
    done
}

# Prints the uploaded parts with their MD5s.
print_parts() {
    local file json='' prefix
    prefix=$(md5_file '')
    for file in "$prefix"*; do
        [[ ! -s $file ]] || json+=${json:+,}\"${file#"$prefix"}\":\"$(<"$file")\"
    done
    printf 'wdrip-parts {%s}\n' "$json"
}

# discard_if_sent FILE: deletes this date's folder once every part of the file is uploaded.
discard_if_sent() {
    local number parts=$((($(stat -c %s "$1") + WDRIP_PART_BYTES - 1) / WDRIP_PART_BYTES))
    for ((number = 1; number <= parts; number++)); do
        [[ -s $(md5_file "$number") ]] || return 0
    done
    rm -rf "${SNAPSHOTS:?}/$WDRIP_DATE"
}
