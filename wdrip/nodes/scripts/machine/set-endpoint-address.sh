#!/bin/bash
# Sets the address to which this machine resolves the API server's name.
resolve_endpoint "$WDRIP_ENDPOINT_NAME" "$WDRIP_ADDRESS"
