#!/usr/bin/env bash
# Checks a node's HTTP listener against docs/openapi.yaml, with requests that schemathesis generates from that file.
# usage: scripts/openapi.sh [EXAMPLES [SEED]]    300 for each route and seed 1 by default. KATOMIC_BIN=path does not build.
set -euo pipefail
. "$(dirname "$0")/../compat-tests/lib.sh"
[[ ${1:-} != -* ]] || { sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2; }
need curl "apt-get install curl"
need python3 "apt-get install python3 python3-venv"
version=4.32.5
venv=$COMPAT_CACHE/schemathesis-$version
if [ ! -x "$venv/bin/schemathesis" ]; then
  python3 -m venv --clear "$venv" || die "python3 -m venv failed; install it with: apt-get install python3-venv"
  "$venv/bin/pip" install -q --disable-pip-version-check "schemathesis==$version" || die "pip install failed"
fi
binary=$(katomic_bin) port=$(free_port 4) dir=$(mktemp -d)
cd "$dir"
"$binary" serve --kafka-addr "127.0.0.1:$port" --admin-addr "127.0.0.1:$((port + 1))" \
  --rpc-addr "127.0.0.1:$((port + 2))" --pandaproxy-addr "127.0.0.1:$((port + 3))" 2>log &
node=$!
trap 'kill "$node" && wait "$node"; rm -rf "$dir"' EXIT
url=http://127.0.0.1:$((port + 3))
curl -fs --retry 60 --retry-delay 1 --retry-all-errors "$url/status/ready" || { cat log >&2; die "the node is not ready"; }
"$binary" topic create orders --partitions 3 --bootstrap "127.0.0.1:$port"
# A schema cannot express every rule: a well-formed request may reuse a key, or give a value in two forms.
"$venv/bin/schemathesis" run "$ROOT/docs/openapi.yaml" --url "$url" --max-examples "${1:-300}" --seed "${2:-1}" \
  --checks all --exclude-checks positive_data_acceptance
! grep -a ERROR log || die "the node has logged errors"
