#!/usr/bin/env bash
# Runs set-ups that were written for Redpanda on Katomic's image for them, and commits a transaction in each.
# usage: compat-tests/deploy/setups/run.sh [SETUP...]
#            as processes in namespaces; KATOMIC_BIN=path does not build
#        compat-tests/deploy/setups/run.sh --engine [SETUP...]
#            in the engine of docker/engine.sh; KATOMIC_STATIC=path does not build
#
# Both need root. The modules of Testcontainers need Go, Java with Maven, and Node.js.
# The last line is `setups: N passed, N failed (...)`.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
[[ ${1:-} != -* || $1 = --engine ]] || { sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2; }
here=$COMPAT/deploy/setups

[ "$(id -u)" = 0 ] || die "the set-ups need root"
need openssl "apt-get install openssl"
need ip "apt-get install iproute2"
need curl "apt-get install curl"
need nsenter "apt-get install util-linux"
python=$(venv_of "$here")

dir=$(mktemp -d "${TMPDIR:-/tmp}/katomic-setups.XXXXXX")
trap 'rm -rf "$dir"' EXIT
trap 'exit 130' INT TERM

main=("$python" -B "$here/main.py" --dir "$dir" "$@")
# The namespaces reach no package registry.
"${main[@]}" --install
if [[ " $* " = *" --engine "* ]]; then
  "$ROOT/docker/engine.sh" "${main[@]}"
else
  program=$(katomic_bin)
  install -D "$program" "$dir/image/usr/bin/katomic"
  "$ROOT/docker/redpanda/install.sh" "$dir/image"
  "${main[@]}"
fi
