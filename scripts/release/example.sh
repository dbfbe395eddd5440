#!/usr/bin/env bash
# Runs the README's example against a node, in an empty directory.
# usage: scripts/release/example.sh COMMAND...    COMMAND runs a node on the default ports: /usr/bin/katomic serve
#
# The node gets its own network and process namespaces, so those ports are free, and nothing outlives the run.
set -euo pipefail
. "$(dirname "$0")/../../compat-tests/lib.sh"
[[ ${1:--} != -* ]] || { sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2; }
need ip "apt-get install iproute2"
python=$(python_venv)
namespaces=(--net --pid --kill-child --mount-proc)
[ "$(id -u)" = 0 ] || namespaces+=(--map-root-user)
exec unshare "${namespaces[@]}" "$python" -B "$ROOT/scripts/release/example.py" "$@"
