#!/bin/bash
# Takes binaries from the software package, and from its images. A sandbox needs no containers.
files=$SANDBOX/$WDRIP_SHA256
archive=$files.tar.gz

# take_from_image NAME: extracts the binary from its image into the folder of the other binaries.
take_from_image() {
    local layer binary=usr/local/bin/$1
    [[ $1 != coredns ]] || binary=coredns
    mkdir "$files/image"
    tar --extract --file "$files/images/$1.tar" --directory "$files/image" --no-same-owner
    for layer in $(tr -d ' \n' <"$files/image/manifest.json" | sed 's/.*"Layers":\[\([^]]*\)\].*/\1/' | tr '",' '  '); do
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
