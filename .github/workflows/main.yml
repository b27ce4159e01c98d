name: All tests
on:
  push:
    branches: [main]
permissions:
  contents: read
jobs:
  test:
    # Real machines need root on Debian 12. See CONTRIBUTING.md.
    runs-on: [self-hosted, wdrip-machines]
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: make test
