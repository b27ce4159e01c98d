#!/bin/bash
# Fetching by pre-signed URL. The URL is a secret: curl reads it from a file, it never appears in arguments.

# has_sha256 FILE SHA256
has_sha256() {
    [[ -f $1 && $(sha256_of "$1") == "$2" ]]
}

# fetch_archive FILE SHA256 WHAT: resumes a partial download, and starts over if its hash is then wrong.
fetch_archive() {
    local continued=no
    mkdir -p "$(dirname "$1")"
    if has_sha256 "$1" "$2"; then
        say "the package is already on this machine"
        return
    fi
    [[ ! -s $1 ]] || continued=yes
    say "fetching the package with $3"
    until download "$1" && has_sha256 "$1" "$2"; do
        rm -f "$1"
        [[ $continued == yes ]] ||
            fail "$PACKAGE_CORRUPTED" "package corrupted: its sha256 is not $2; upload it again"
        say "the partial download does not match; fetching the whole package"
        continued=no
    done
    say "fetched and verified: $(stat --format=%s "$1") bytes"
}

# download FILE [URL_FILE]: resumes a partial file, or starts over if the server refuses that.
download() {
    local file=$1 attempt code
    for attempt in 1 2 3 4 5; do
        code=0
        curl --config "$PRIVATE/${2:-url}" --silent --show-error --fail --location --connect-timeout 10 \
            --speed-limit 1024 --speed-time 30 --continue-at - --output "$file" || code=$?
        case $code in
            0) return 0 ;;
            22 | 33 | 36) rm -f "$file" ;; # refused as a whole, or not from the middle
        esac
        say "download attempt $attempt ended with curl's exit code $code"
        ((attempt == 5)) || sleep 2
    done
    fail "$DOWNLOAD_FAILED" "download failed 5 times; the last curl exit code was $code (see its message above)"
}
