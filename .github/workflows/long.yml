name: Long tests
on:
  schedule:
    - cron: "17 1 * * 6"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  test-long:
    runs-on: [self-hosted, wdrip-machines]
    timeout-minutes: 1380
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # Some parts run the code of earlier releases.
          fetch-depth: 0
      - run: make test-long
