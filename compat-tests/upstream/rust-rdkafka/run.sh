#!/usr/bin/env bash
# The integration tests of rust-rdkafka, over the librdkafka that it brings.
#   upstream/rust-rdkafka/run.sh [--target katomic|kafka] [--keep]
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
suite rust-rdkafka "$@"
need cargo "the Rust toolchain (README.md)"
need make "apt-get install make g++"

# The crate is published with its tests. Later releases start their own broker in Docker, and take no address.
version=0.39.0
source=$cache/rdkafka-$version
if [ ! -e "$source" ]; then
  # It downloads and unpacks the crate.
  cargo info -q --registry crates-io "rdkafka@$version" >/dev/null || die "cargo could not download rdkafka $version"
  unpacked=("${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"rdkafka-$version")
  cp -r "${unpacked[0]}" "$source"
fi
export CARGO_TARGET_DIR=$cache/target
cd "$source"
cargo test -q --locked --tests --no-run >&2 || die "cargo test --no-run failed"

start_broker rust-rdkafka num.partitions=3
out=$STATE_DIR/rust-rdkafka.out
KAFKA_HOST=$BOOTSTRAP KAFKA_VERSION=4.1.0 timeout -k 10 600 \
  cargo test --locked --no-fail-fast --tests ${CASE:+"$CASE"} -- --test-threads=1 >"$out" 2>"$out.err" || true
report_suite "upstream/rust-rdkafka $version" "$lists/expected.txt" --libtest "$out"
