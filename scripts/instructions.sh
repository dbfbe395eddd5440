#!/usr/bin/env bash
# Counts the instructions that a release build needs for a fixed produce, transaction and fetch, with callgrind.
# usage: scripts/instructions.sh [--update]
#
# Fails if a count differs by more than 5 % from scripts/instructions/expected.json. --update stores the new counts.
# KATOMIC_BIN names a binary, so that none is built.
set -euo pipefail
. "$(dirname "$0")/../compat-tests/lib.sh"
case $* in '' | --update) ;; *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2 ;; esac
need valgrind "apt-get install valgrind"
need strip "apt-get install binutils"
python=$(python_venv)
binary=$(KATOMIC_PROFILE=release katomic_bin)
exec "$python" -B "$ROOT/scripts/instructions/count.py" "$binary" "$(free_port 2)" "$@"
