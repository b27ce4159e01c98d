#!/bin/bash
# Uploads a complete file; needs upload.sh.

# send FILE: uploads the parts WDRIP_PARTS; exits with the code of a part that failed.
send() {
    local row code=0 sending=()
    begin_sending "$1" "$1"
    for row in ${sending[@]+"${sending[@]}"}; do
        wait "$row" || code=$?
    done
    ((code == 0)) || exit "$code"
    print_parts
}
