#!/usr/bin/env bash
# Does what docs/security.md tells an operator to do.
# usage: compat-tests/security/operations/run.sh manual|rollout [--keep]     (KATOMIC_BIN=path does not build)
#
#   manual     runs the page's sh blocks in order, and checks the node that they set up
#   rollout    turns security on in three nodes by rolling restarts, under transactional load
#
# The nodes' files are kept with --keep, and after a failure. The last line is `NAME: PASS ...` or `NAME: FAIL ...`.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=../../lib.sh
. "$here/../../lib.sh"

case "$*" in
  manual | rollout | 'manual --keep' | 'rollout --keep') ;;
  *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
esac
need openssl "apt-get install openssl"
python=$(python_venv)
program=$(katomic_bin)
port=$(free_port 14)
dir=$(mktemp -d "${TMPDIR:-/tmp}/katomic-$1.XXXXXX")

# The caller's variables must not configure the nodes or log the commands in.
unset "${!KATOMIC_@}" RP_BOOTSTRAP_USER
mkdir "$dir/bin"
ln -s "$program" "$dir/bin/katomic"
status=0
(cd "$dir" && PATH=$dir/bin:$PATH PYTHONPATH=$ROOT/scripts/lib exec "$python" -B "$here/$1.py" "$port") || status=$?
if [ "$status" = 0 ] && [ $# = 1 ]; then rm -rf "$dir"; else echo "kept: $dir" >&2; fi
exit "$status"
