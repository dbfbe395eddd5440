# Sourced by run.sh, broker.sh, every client's run.sh and scripts/crash.sh: what they share.

COMPAT=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
ROOT=$(cd "$COMPAT/.." && pwd)
# Everything that is built or installed goes here, never into the tree.
COMPAT_CACHE=${COMPAT_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/katomic-compat}
export PYTHONPATH=$COMPAT

die() { echo "$(basename "$0"): $*" >&2; exit 1; }

# need TOOL HINT: a missing tool is an error that says how to get it.
need() { command -v "$1" >/dev/null || die "$1 is missing; install it with: $2"; }

need_java() {
  need java "a JDK, 25 or later"
  need mvn "Maven 3.10 or later"
}

# A Python with the packages of python/requirements.txt; prints its path.
python_venv() { venv_of "$COMPAT/python"; }

# python_of VERSION: prints the path of that Python, such as 3.14. If the machine has none, it comes from conda-forge.
python_of() {
  local prefix=$COMPAT_CACHE/python-$1
  PYENV_VERSION=$1 "python$1" -c 'import sys; print(sys.executable)' 2>/dev/null && return
  command -v micromamba >/dev/null || die "python$1 is missing; install it, or micromamba, which installs it"
  {
    flock 8
    [ -x "$prefix/bin/python$1" ] || micromamba create -q -y -p "$prefix" --override-channels -c conda-forge "python=$1" ||
      die "micromamba could not install Python $1"
  } 8>"$prefix.lock" >&2
  echo "$prefix/bin/python$1"
}

# venv_of FOLDER: the same for FOLDER/requirements.txt, on the Python of the folder's .python-version, or else the root's.
# The root's is 3.14, because rocksdict and lz4 have no build for 3.15.
venv_of() {
  local venv=$COMPAT_CACHE/${1##*/}-venv wanted=$1/requirements.txt version=$1/.python-version python
  [ "${1##*/}" != python ] || venv=$COMPAT_CACHE/venv
  [ -e "$version" ] || version=$ROOT/.python-version
  mkdir -p "$COMPAT_CACHE"
  {
    flock 9
    if [ "$(cat "$version" "$wanted")" != "$(cat "$venv/installed.txt" 2>/dev/null)" ]; then
      echo "installing the packages of $wanted"
      python=$(python_of "$(<"$version")") || exit 1
      "$python" -m venv --clear "$venv" || die "$python -m venv failed; install its venv module"
      "$venv/bin/pip" install -q --disable-pip-version-check -r "$wanted" || die "pip install -r $wanted failed"
      cat "$version" "$wanted" >"$venv/installed.txt"
    fi
  } 9>"$venv.lock" >&2
  echo "$venv/bin/python"
}

# Puts kcat on the PATH: the installed one, or Debian's, unpacked in the cache, which needs no root.
need_kcat() {
  local build libraries package
  if ! command -v kcat >/dev/null; then
    build=$COMPAT_CACHE/kcat
    if [ ! -x "$build/usr/bin/kcat" ]; then
      mkdir -p "$build"
      (cd "$build" && apt-get download -q kcat librdkafka1 libyajl2 >&2 && for package in *.deb; do dpkg -x "$package" .; done) ||
        die "kcat is missing; install it with: apt-get update && apt-get install kcat"
    fi
    libraries=$(dirname "$(find "$build/usr/lib" -name 'librdkafka.so*' | head -n 1)")
    export PATH=$build/usr/bin:$PATH LD_LIBRARY_PATH=$libraries${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}
  fi
  kcat -V >/dev/null || die "kcat does not run; install it with: apt-get update && apt-get install kcat"
}

# Prints the folder in which the packages of node/kafkajs are installed.
kafkajs_folder() {
  need node "your Node.js, 26 or later"
  need npm "it comes with Node.js"
  local build=$COMPAT_CACHE/kafkajs from=$COMPAT/node/kafkajs
  mkdir -p "$build"
  if ! cmp -s "$from/package-lock.json" "$build/installed.json"; then
    cp "$from/package.json" "$from/package-lock.json" "$build/"
    (cd "$build" && npm ci --no-audit --no-fund --ignore-scripts >&2) || die "npm ci failed"
    cp "$from/package-lock.json" "$build/installed.json"
  fi
  echo "$build"
}

# go_suite NAME VERSION: builds the tests of the current folder, runs them, and reports. What every Go suite does.
go_suite() {
  need go "your Go toolchain, 1.27 or later"
  local binary=$COMPAT_CACHE/$1.test out=$STATE_DIR/$1 status=0 only=
  # txn_commit is TestTxnCommit here.
  [ -z "${CASE:-}" ] || only="^Test$(sed -E 's/(^|_)([a-z])/\U\2/g' <<<"$CASE")\$"
  [ -z "${CASES:-}" ] || only="^Test($(sed -E 's/(^|_|\|)([a-z])/\1\U\2/g; s/_//g' <<<"${CASES// /|}"))\$"
  [ -z "${FAILOVER:-}" ] || only='^Test(Leader|GroupSurvives|StaticMembers)'
  mkdir -p "$COMPAT_CACHE"
  go test -mod=readonly -c -o "$binary" . || die "go test -c failed"
  "$binary" -test.v=test2json -test.timeout 900s ${only:+-test.run "$only"} >"$out.out" 2>&1 || status=$?
  go tool test2json <"$out.out" >"$out.json"
  [ $status = 0 ] || grep -v '^.\?=== ' "$out.out"
  report "go/$1 $2" --gotest "$out.json"
  return $status
}

# pytest_suite NAME MODULE: runs the tests of the current folder, and reports. What every Python suite does.
pytest_suite() {
  local python out=$STATE_DIR/$1.xml status=0 version
  python=$(python_venv)
  version=$("$python" -c "import $2; print($2.__version__)")
  timeout -k 10 900 "$python" -B -m pytest -p no:cacheprovider -q --junitxml="$out" ${CASE:+-k "test_$CASE"} \
    ${CASES:+-k "test_${CASES// / or test_}"} \
    "$([ -n "${FAILOVER:-}" ] && echo test_failover.py || echo .)" || status=$?
  [ -e "$out" ] || die "pytest wrote no report"
  report "python/$1 $version" --junit "$out"
  return $status
}

# report CLIENT (--junit FILE... | --gotest FILE | ...): adds what a suite's own runner wrote to the results, and what its client
# cannot take part in: the file cannot.txt of its folder, if there is one.
report() {
  [ ! -e cannot.txt ] || set -- "$@" --cannot cannot.txt
  python3 "$COMPAT/results.py" collect --client "$@" | tee "$STATE_DIR/part.tsv" >>"$RESULTS"
  python3 "$COMPAT/results.py" summary "$STATE_DIR/part.tsv" || true
}

# free_port [COUNT]: the first of COUNT ports of the loopback address that are free, as are those 1000 above (Kafka's
# controllers). They lie below the range from which the kernel takes the ports of outgoing connections. All runs take turns
# on one counter, because a port that was given out may not be bound yet.
free_port() {
  mkdir -p "$COMPAT_CACHE"
  flock "$COMPAT_CACHE/next-port" python3 - "${1:-1}" "$COMPAT_CACHE/next-port" <<'END'
import contextlib, pathlib, socket, sys
count, counter = int(sys.argv[1]), pathlib.Path(sys.argv[2])
for _ in range(1000):
    block, offset = divmod(int(counter.read_text() or 0) % 5400, 900)
    counter.write_text(str(900 * block + min(900, offset + count)))
    port = 20000 + 2000 * block + offset
    wanted = {*range(port, port + count), *range(port + 1000, port + 1000 + count)}
    with contextlib.ExitStack() as held:
        try:
            for at in wanted:
                held.enter_context(socket.socket()).bind(("127.0.0.1", at))
        except OSError:
            continue
    print(port)
    break
else:
    raise SystemExit("no free port")
END
}

# process_alive PID WORD: whether PID runs and has WORD in its command line. A number used again is not taken
# for ours, nor is a zombie taken for a process.
process_alive() {
  # No -q: it would end early, the writer would die of SIGPIPE, and pipefail would turn the yes into a no.
  [ -n "$1" ] && { tr '\0' '\n' <"/proc/$1/cmdline" | grep -F -- "$2"; } >/dev/null 2>&1
}

# process_gone PID: all its threads have ended, so that its sockets and locks are released too. (The command
# line is empty well before that, and a leader can be a zombie before its threads are.)
process_gone() {
  ! { cat "/proc/$1"/task/*/stat 2>/dev/null || true; } | sed 's/^.*) //' | grep -v '^[ZX]' >/dev/null
}

# end_process PID WORD [SIGNAL]: ends it, by KILL if it has not gone after 20 s; returns once it is gone.
end_process() {
  process_alive "$1" "$2" || return 0
  kill -"${3:-TERM}" "$1" 2>/dev/null || true
  local n
  for n in $(seq 800); do
    ! process_gone "$1" || return 0
    [ "$n" != 400 ] || kill -KILL "$1" 2>/dev/null || true
    sleep 0.05
  done
  die "process $1 does not end"
}

# own_cluster KIND WHAT: gives this run a folder ($dir, unless it is set) and the script $cluster for a cluster in it, which is
# taken down however the run ends. The folder stays if the run failed, or if $keep is set; WHAT is said of it then.
own_cluster() {
  local kind=$1
  kept_what=$2
  [ -n "$dir" ] || dir=$(mktemp -d "${TMPDIR:-/tmp}/katomic-$kind.XXXXXX")
  mkdir -p "$dir"
  cluster=$ROOT/scripts/cluster.sh
  trap end_own_cluster EXIT
  trap 'exit 130' INT TERM
}

end_own_cluster() {
  local code=$?
  # A second Ctrl-C must not leave namespaces behind.
  trap '' INT TERM
  if [ "$code" != 0 ]; then keep=yes; fi
  "$cluster" --dir "$dir" down ${keep:+--keep} >/dev/null || true
  if [ -n "$keep" ]; then echo "kept: $dir ($kept_what)" >&2; else rm -rf "$dir"; fi
}

# Where Apache Kafka's launcher is; only for --target kafka.
kafka_peer() {
  local dir=${KAFKA_PEER:-$COMPAT/kafka}
  [ -x "$dir/up" ] ||
    die "no Apache Kafka launcher at $dir: set KAFKA_PEER to the folder that holds its 'up' and 'down' scripts"
  (cd "$dir" && pwd)
}

# The broker under test; built unless KATOMIC_BIN names one. A script that measures sets KATOMIC_PROFILE=release.
katomic_bin() {
  local profile=${KATOMIC_PROFILE:-fast}
  if [ -n "${KATOMIC_BIN:-}" ]; then
    [ -x "$KATOMIC_BIN" ] || die "KATOMIC_BIN=$KATOMIC_BIN is not a program"
    (cd "$(dirname "$KATOMIC_BIN")" && echo "$PWD/$(basename "$KATOMIC_BIN")")
  else
    need cargo "the Rust toolchain (README.md)"
    (cd "$ROOT" && cargo build --locked --profile "$profile" --bin katomic >&2) || die "cargo build failed"
    echo "${CARGO_TARGET_DIR:-$ROOT/target}/$profile/katomic"
  fi
}

# set_up_target TARGET STATE_DIR: finds the broker's program and writes what broker.sh needs to know.
set_up_target() {
  need python3 "apt-get install python3"
  local program
  case $1 in
    kafka) need_java; program=$(kafka_peer) || exit 1 ;;
    katomic) need curl "apt-get install curl"; program=$(katomic_bin) || exit 1 ;;
    *) die "no such target: $1 (katomic or kafka)" ;;
  esac
  printf 'TARGET=%q\nPROGRAM=%q\n' "$1" "$program" >"$2/target"
}

# set_up_broker NAME STATE_DIR [NODES [FIRST_ADVERTISED]]: picks the ports of a cluster. Node i listens on the i-th port from
# the first, and is advertised there, or on the i-th from FIRST_ADVERTISED.
set_up_broker() {
  mkdir -p "$2/$1"
  local count=${3:-1} port rpc admin
  port=$(free_port "$count") rpc=$(free_port "$count") admin=$(free_port "$count")
  up_from() { seq -s' ' "$1" $(($1 + count - 1)); }
  printf 'NODES="%s"\nPORT=(%s)\nADVERTISED=(%s)\nRPC=(%s)\nADMIN=(%s)\n' "$(seq -s' ' "$count")" \
    "$(up_from "$port")" "$(up_from "${4:-$port}")" "$(up_from "$rpc")" "$(up_from "$admin")" >"$2/$1/ports"
}

# addresses FIRST COUNT: the addresses of COUNT ports, for clients.
addresses() {
  local port list=
  for port in $(seq "$1" $(($1 + $2 - 1))); do list+=${list:+,}127.0.0.1:$port; done
  echo "$list"
}
