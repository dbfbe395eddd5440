name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/test.yaml

  archives:
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100.1 --profile minimal --target aarch64-unknown-linux-gnu && rustup default 1.100.1
      - run: sudo apt-get update && sudo apt-get install -y gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user
      # The archives are tried in network namespaces, which Ubuntu leaves to root.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" scripts/release.sh --tag "$GITHUB_REF_NAME"
      - name: Create a draft of the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: >-
          gh release create "$GITHUB_REF_NAME" target/dist/* --draft --verify-tag
          --notes "See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/docs/reference/CHANGELOG.md)."
