#!/bin/bash
# Takes binaries from the software package, and from its images. A sandbox needs no containers.
files=$SANDBOX/$WDRIP_SHA256
archive=$files.tar.gz

# take_from_image NAME: extracts the binary from its image into the folder of the other binaries.
take_from_image() {
    local layer layers binary=usr/local/bin/$1
    [[ $1 != coredns ]] || binary=coredns
    open_image "$files/images/$1.tar" "$files/image"
    for layer in $layers; do
        # Only one layer has it.
        tar --extract --file "$files/image/$layer" --directory "$files/image" --no-same-owner "$binary" 2>/dev/null || true
    done
    [[ -x $files/image/$binary ]] || fail 1 "the package's image of $1 has no /$binary"
    mv "$files/image/$binary" "$files/bin/"
    rm -rf "$files/image"
}

fetch_archive "$archive" "$WDRIP_SHA256" "Kubernetes $WDRIP_VERSION"
rm -rf "$files"
mkdir -p "$files"
# --occurrence: tar stops after the last of these, halfway through the package.
# shellcheck disable=SC2046,SC2086 # several names
tar --extract --gzip --occurrence --file "$archive" --directory "$files" --no-same-owner $WDRIP_BINARIES \
    $(printf 'images/%s.tar ' $WDRIP_IMAGES)
for image in $WDRIP_IMAGES; do
    take_from_image "$image"
done
rm -rf "$archive" "$files/images"
say "installed: Kubernetes $WDRIP_VERSION"
