#!/usr/bin/env bash
# Checks a release binary: its size, the symbols that a backtrace needs, and the README's example.
# usage: scripts/release/binary.sh PROGRAM [EMULATOR]
set -euo pipefail
. "$(dirname "$0")/../../compat-tests/lib.sh"
[ -x "${1:-}" ] || { sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2; }
need readelf "apt-get install binutils"
program=$(realpath "$1")
bytes=$(stat -c %s "$program")
# A quarter of the file is the names of functions, which hold their generic arguments.
[[ $bytes -le 72000000 || ${STATIC_PROFILE:-} = fast ]] || die "$program has $bytes bytes, more than 72 MB"
grep -q 'FUNC.*katomic.*server' <(readelf --wide --symbols "$program") || die "$program has no names of functions"
echo "$("${@:2}" "$program" --version): $bytes bytes"
"$ROOT/scripts/release/example.sh" "${@:2}" "$program" serve
