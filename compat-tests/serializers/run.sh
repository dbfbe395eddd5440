#!/usr/bin/env bash
# Four real serializers write and read Avro, Protobuf and JSON Schema on three nodes, across a kill of the leader.
# usage: compat-tests/serializers/run.sh [open] [login]    both by default
#
# KATOMIC_BIN names a binary to use instead of building one. The last line is `serializers: PASS` or `serializers: FAIL`.
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
here=$COMPAT/serializers cache=$COMPAT_CACHE/serializers
[ $# -gt 0 ] || set -- open login
for mode in "$@"; do
  case $mode in open | login) ;; *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2 ;; esac
done

need python3 "apt-get install python3 python3-venv"
need npm "your Node.js, 20 or later"
need go "your Go toolchain, 1.26 or later"
if ! cmp -s "$here/requirements.txt" "$cache/venv/installed.txt"; then
  python3 -m venv --clear "$cache/venv"
  "$cache/venv/bin/pip" install -q --disable-pip-version-check -r "$here/requirements.txt" || die "pip install failed"
  cp "$here/requirements.txt" "$cache/venv/installed.txt"
fi
# Node looks for packages beside the program, so both go outside the tree.
cp -r "$here/node" "$cache/"
if ! cmp -s "$here/node/package-lock.json" "$cache/node/installed.json"; then
  (cd "$cache/node" && npm ci --no-audit --no-fund --ignore-scripts) || die "npm ci failed"
  cp "$here/node/package-lock.json" "$cache/node/installed.json"
fi
go -C "$here/go" build -mod=readonly -o "$cache/franz-go" . || die "go build failed"
binary=$(katomic_bin)

for mode in "$@"; do
  dir=$(mktemp -d "${TMPDIR:-/tmp}/katomic-serializers.XXXXXX")
  PYTHONPATH=$ROOT/scripts/lib "$cache/venv/bin/python" -B "$here/drive.py" "$mode" "$binary" "$cache" "$dir" "$(free_port 12)" ||
    { echo "kept: $dir" >&2; echo "serializers: FAIL"; exit 1; }
  rm -rf "$dir"
done
echo "serializers: PASS"
