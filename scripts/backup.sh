#!/usr/bin/env bash
# Checks and measures the backup and tiered storage, with SeaweedFS as the S3 server on loopback.
# usage: scripts/backup.sh disaster [--seconds S] [--moments N]
#        scripts/backup.sh tiered [--gib N] [--untiered-nodes 1|3]
#        scripts/backup.sh latency [--rounds N] [--seconds S] [--baseline BINARY]
#        scripts/backup.sh quick
#
#   disaster  Three nodes run transactions under kills, pauses, leader changes and a paused store for S (60) seconds,
#             and then lose their disks. The restore may have lost 2 s. It and the restores of N (50) random earlier
#             moments must have whole transactions and matching offsets. A deleted topic must come back.
#   tiered    A topic of N (10) GiB with a tenth as local retention must read back byte for byte. Measures a cold
#             consumer against a plain download, and a node's join against that into an untiered cluster. Three
#             untiered nodes and the new one need 4.5 times the topic's size. With less space it takes one, and says so.
#   latency   Serial commits with backup and tiering against those without, in N (9) paired rounds of S (7) seconds.
#             With --baseline, another build with the same store takes turns too.
#   quick     The store's unit tests for S3, the S3 commands of docs/backup.md, and a short disaster.
#
# KATOMIC_BIN names a binary, so that none is built. The data goes to TMPDIR, and only logs stay after a failure.
# Wrong data fails a run. A missed target for speed is printed as MISSED, and does not.
# The last line is `backup: PASS ...` or `backup: FAIL ...`.
set -euo pipefail
. "$(dirname "$0")/../compat-tests/lib.sh"
case ${1:-} in tiered | latency) export KATOMIC_PROFILE=release ;; esac
case ${1:-} in
  disaster | tiered | latency | quick) ;;
  *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
esac
need python3 "apt-get install python3"
need go "your Go toolchain, 1.26 or later"
BACKUP_KATOMIC=$(katomic_bin)
export BACKUP_KATOMIC BACKUP_CLIENT=$COMPAT_CACHE/backup-client
cd "$ROOT"

(cd scripts/backup/client && go build -mod=readonly -o "$BACKUP_CLIENT" .) || die "the client does not build"
(cd scripts/backup && python3 -B -m unittest -q test_history) || die "the checker fails its own tests"
if [ "$1" = latency ]; then
  need_java
  # shellcheck source=bench/tools.sh
  . scripts/bench/tools.sh
  "$driver" help >/dev/null
  export BENCH_DRIVER=$driver
fi
PYTHONPATH=$ROOT/scripts/lib:$ROOT/scripts/bench exec python3 -B scripts/backup/main.py "$@"
