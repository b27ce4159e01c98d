name: Fast tests
on: [push, pull_request]
permissions:
  contents: read
jobs:
  test-fast:
    runs-on: ubuntu-latest
    # The tests install Debian packages as root, and create network namespaces.
    container:
      image: python:3.11-bookworm
      options: --init --privileged
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: make test-fast
