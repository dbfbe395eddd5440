#!/usr/bin/env bash
# The user's fan-out worker as a real application in three languages and six modes, disturbed, then held against its source.
#
#   compat-tests/outbox/run.sh [--seconds N] [--seed S] [--modes LIST] [--languages LIST] [--faults LIST] [--rate N]
#                              [--pace MS] [--patience N] [--flush MS] [--binary PATH] [--dir DIR] [--keep] [-- ARGUMENTS OF cluster.sh up]
#
#   --seconds    how long troubles and faults go on (default 120)
#   --seed       of both (default 1)
#   --modes      of ordered,transactions,fused,deduplicated,restartable,http (default all)
#   --languages  of rust,java,go (default all), for the first four modes
#   --faults     of the cluster, see ../python/faults/nemesis.py
#   --calm       at most so many seconds between two of them (default 8)
#   --rate       records a second into each source topic (default 40)
#   --pace       milliseconds that a worker rests between two batches (default 150)
#   --patience   seconds within which the rest has to be processed once all is well (default 120)
#   --flush      outbox.fused.flush.ms (default 30000, longer than a batch takes here: each must be there once; the broker's is 1000)
#   --acls-and-backup   turns both on, and checks at the end that a write is denied and that the backup restores
#   --bulk       adds a bulk producer, and checks its records too
#   --binary     the katomic to run; built if not given
#   --dir        where the run lives; kept on failure, or with --keep
#
# The last line is `outbox: PASS seed=S ...` or `outbox: FAIL ...`; the exit code is 1 on failure.
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
HERE=$COMPAT/outbox

seconds=120 seed=1 binary=${KATOMIC_BIN:-} dir= keep= modes=ordered,transactions,fused,deduplicated,restartable,http languages=rust,java,go
protected= flush=30000 more=() options=()
while [ $# -gt 0 ]; do
  case $1 in
    --seconds) seconds=${2:?}; shift ;;
    --seed) seed=${2:?}; shift ;;
    --modes) modes=${2:?}; shift ;;
    --languages) languages=${2:?}; shift ;;
    --faults | --calm | --rate | --pace | --patience) options+=("$1" "${2:?}"); shift ;;
    --flush) flush=${2:?}; shift ;;
    --binary) binary=${2:?}; shift ;;
    --dir) dir=${2:?}; shift ;;
    --acls-and-backup) protected=yes ;;
    --bulk) options+=(--bulk) ;;
    --keep) keep=yes ;;
    --) shift; more=("$@"); break ;;
    *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
  esac
  shift
done
need curl "apt-get install curl"
python=$(python_venv)
(cd "$HERE" && "$python" -B -m unittest -q test_checker test_trouble) || die "the run fails its own tests"

# What is built stays outside the tree, and is built again only if it has changed.
mkdir -p "$COMPAT_CACHE"
build_rust() {
  need cargo "the Rust toolchain (README.md)"
  need cc "apt-get install gcc"
  need make "apt-get install make"
  (cd "$HERE/rust" && CARGO_TARGET_DIR=$COMPAT_CACHE/rust-outbox cargo build -q --locked --release) ||
    die "the Rust worker does not build"
}
build_java() {
  need_java
  local build=$COMPAT_CACHE/java-outbox
  [ ! -s "$build/classpath" ] || [ -n "$(find "$HERE/java" -newer "$build/classpath" -type f)" ] || return 0
  mvn -q -B -f "$HERE/java/pom.xml" -Dbuild.dir="$build" compile \
    dependency:build-classpath -Dmdep.outputFile="$build/classpath" || die "the Java worker does not build"
  touch "$build/classpath"
}
build_go() {
  need go "apt-get install golang (1.27 or later)"
  (cd "$HERE/go" && go build -mod=readonly -o "$COMPAT_CACHE/go-outbox" .) || die "the Go worker does not build"
}
[[ $modes != *restartable* ]] || build_rust
for language in ${languages//,/ }; do
  case $language in
    rust | java | go) "build_$language" ;;
    *) die "no such language: $language (rust, java, go)" ;;
  esac
done

own_cluster outbox "seed $seed"

echo "outbox: $seconds s, seed $seed, modes $modes, languages $languages, in $dir"
STATE_DIR=$dir
advertise=$(free_port 3) control=$(free_port)
if [ -n "$protected" ]; then
  mkdir "$dir/store"
  options+=(--protected)
  more+=(--set authorizer.class.name=StandardAuthorizer --set allow.everyone.if.no.acl.found=true
    --set listener.name.http-proxy.katomic.http.login=false
    --set "katomic.store.url=$dir/store" --set katomic.backup.retention.ms=-1)
fi
# No mode's settings change anything for the other modes' clients, so all run on one cluster.
"$cluster" --dir "$dir" up --nodes 3 ${binary:+--binary "$binary"} --advertise "$advertise" --no-clock \
  --set katomic.txn.restartable.id.prefixes=rust-restartable --set 'katomic.http.proxy.addr={http}' \
  --set outbox.fused.enabled=true --set "outbox.fused.flush.ms=$flush" ${more[@]+"${more[@]}"} >/dev/null
# -B keeps byte code out of the tree. Not exec: the trap above takes the cluster down.
"$python" -B "$HERE/drive.py" --cluster "$dir" --script "$cluster" --relay "$COMPAT/relay.py" --cache "$COMPAT_CACHE" \
  --control "$control" --flush "$flush" --seconds "$seconds" --seed "$seed" --modes "$modes" --languages "$languages" \
  ${options[@]+"${options[@]}"}
