name: test

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        # The second tier runs each night, and before a release.
        flag: ${{ fromJSON((github.event_name == 'schedule' || github.ref_type == 'tag') && '["", "--extended"]' || '[""]') }}
    name: .ci/run ${{ matrix.flag }}
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v4
        with:
          # Some stages build earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-java@v4
        with: {distribution: temurin, java-version: "25"}
      - uses: actions/setup-go@v5
        with: {go-version: "1.27", cache: false}
      - uses: actions/setup-node@v4
        with: {node-version: "26"}
      - uses: actions/setup-python@v5
        with: {python-version-file: .python-version}
      - uses: mamba-org/setup-micromamba@v2
      - run: rustup toolchain install 1.100.1 --profile minimal --component clippy,rustfmt && rustup default 1.100.1
      # The tests' C is C23, which the runner's default GCC does not know by that name.
      - run: sudo update-alternatives --install /usr/bin/cc cc /usr/bin/gcc-14 100
      # Installing packages, and the network and disk faults, need root.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" bash .ci/run ${{ matrix.flag }}
