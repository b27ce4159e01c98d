#!/bin/bash
# Reads the package's container images without containerd.

# open_image ARCHIVE DIRECTORY: unpacks a docker-archive into a new directory, and sets $layers to the layers' files in
# it, the lowest first.
open_image() {
    mkdir "$2"
    tar --extract --file "$1" --directory "$2" --no-same-owner
    # shellcheck disable=SC2034  # the caller reads it
    layers=$(tr -d ' \n' <"$2/manifest.json" | sed 's/.*"Layers":\[\([^]]*\)\].*/\1/' | tr '",' '  ')
}
