# Servers and runs of bench.sh, which sources this. A plan is gone through twice: first only to count what there is to do.
# shellcheck shell=bash disable=SC2154

. scripts/bench/tools.sh

kafka_port=${BENCH_KAFKA_PORT:-19392} katomic_port=${BENCH_KATOMIC_PORT:-19592}
floor_port=$((katomic_port + 100)) beside_port=$((katomic_port + 40))
export FLOOR_CACHE=${FLOOR_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/katomic-floor}
pids=() watcher= kafka= floor= counting= to_do=0 katomic=
for ((id = 1; id <= nodes; id++)); do katomic+=${katomic:+,}127.0.0.1:$((katomic_port + id - 1)); done

say() { [ -n "$counting" ] || printf '\n== %s (%ss)\n' "$*" "$SECONDS" >&2; }
wanted() { [[ ,$only, == *",$1,"* ]]; }

# === Katomic ===

admin_of() { echo "127.0.0.1:$((katomic_port + 20 + $1 - 1))"; }
katomic_start() { # name, further options of `katomic serve`: all nodes, and how long they take to be ready
  local name=$1 id seeds= began peers=()
  shift
  for ((id = 1; id <= nodes; id++)); do seeds+=${seeds:+,}127.0.0.1:$((katomic_port + 10 + id - 1)); done
  began=$(date +%s%N)
  for ((id = 1; id <= nodes; id++)); do
    # A node alone is measured as it runs without flags: one that listens for peers keeps threads for them.
    [ "$nodes" = 1 ] || peers=(--seeds "$seeds" --rpc-addr "127.0.0.1:$((katomic_port + 10 + id - 1))")
    "$bin" serve --node-id "$id" --data-dir "$out/katomic-data-$name/$id" --kafka-addr "127.0.0.1:$((katomic_port + id - 1))" \
      --admin-addr "$(admin_of "$id")" ${peers[@]+"${peers[@]}"} "$@" \
      >>"$out/katomic-$name-$id.log" 2>&1 </dev/null &
    pids+=($!)
  done
  for ((id = 1; id <= nodes; id++)); do
    for _ in $(seq 3000); do
      ! curl -fsS "http://$(admin_of "$id")/v1/status/ready" >/dev/null 2>&1 || continue 2
      kill -0 "${pids[${#pids[@]} - nodes + id - 1]}" || { tail -5 "$out/katomic-$name-$id.log" >&2; exit 1; }
      sleep 0.02
    done
    echo "node $id of Katomic is not ready: see $out" >&2
    exit 1
  done
  ready_ms=$((($(date +%s%N) - began) / 1000000))
}
katomic_up() { # as katomic_start, on empty directories
  [ -z "$counting" ] || return 0
  say "Katomic starts: $1"
  rm -rf "$out/katomic-data-$1"
  katomic_start "$@"
  echo "{\"ready_ms\": $ready_ms}" >"$out/ready-$1.json"
}
katomic_beside() { # as katomic_up, on ports of their own: runs beside the others until all go down
  local katomic_port=$beside_port
  katomic_up "$@"
}
katomic_end() { # signal
  local pid
  for pid in ${pids[@]+"${pids[@]}"}; do kill "-$1" "$pid" 2>/dev/null || true; done
  for pid in ${pids[@]+"${pids[@]}"}; do wait "$pid" 2>/dev/null || true; done
  pids=()
}
katomic_down() {
  [ -z "$counting" ] || return 0
  katomic_end TERM
  [ -n "$keep" ] || rm -rf "$out"/katomic-data*
}
metrics() { # name: what each node counted, in files of their own
  [ -z "$counting" ] || return 0
  local id
  for ((id = 1; id <= nodes; id++)); do curl -fsS "http://$(admin_of "$id")/metrics" >"$out/metrics-$1-$id.txt" || true; done
}

# === The others ===

kafka_down() { [ -n "$counting" ] || "$kafka_launcher/down" --data "$out/kafka" --wipe >/dev/null 2>&1 || true; }
kafka_up() { # name, further options of its launcher
  [ -z "$counting" ] || return 0
  local name=$1
  shift
  kafka_down
  [ "$nodes" = 3 ] || set -- --single "$@"
  say "Kafka starts: $name"
  kafka=$("$kafka_launcher/up" --fresh --data "$out/kafka" --port "$kafka_port" "$@")
}
exercise_kafka() {
  [ -z "$counting" ] || return 0
  say "exercising Kafka for $exercise s: a JVM's first minute says little about its second"
  "$driver" txn --bootstrap "$kafka" --producers 10 --warmup 0 --duration "$exercise" --rounds 1 >/dev/null 2>&1 || true
}
floor_up() { # further options of the floor
  [ -n "$counting" ] || floor=$("$floor_launcher" up "fsync$([ "$nodes" = 1 ] || echo "$nodes")" --port "$floor_port" "$@" | tail -1)
}
floor_down() { [ -n "$counting" ] || "$floor_launcher" down >/dev/null 2>&1 || true; }
cleanup() {
  [ -z "$watcher" ] || kill "$watcher" 2>/dev/null || true
  katomic_down
  kafka_down
  floor_down
}

# === Runs ===

# A virtual machine's host may take cores away for seconds, and a round that it hits decides its row. Each second: the time, the ticks of
# all cores, and those of them that were stolen (proc_stat(5)). Without /proc/stat the table says nothing of the host.
watch_host() {
  [ -r /proc/stat ] || return 0
  while read -r _ user nice system idle iowait irq softirq steal _ </proc/stat; do
    echo "$EPOCHSECONDS $((user + nice + system + idle + iowait + irq + softirq + steal)) $steal"
    sleep 1
  done >>"$out/host.txt" &
  watcher=$!
}

y() { "$driver" "$@" --duration "$duration"; }
is_there() { [ -s "$out/$1.done" ]; }
# What is still to be measured, in seconds: each run counts when its turn comes.
progress() { # name, seconds that it takes
  if [ -n "$counting" ]; then
    is_there "$1" || to_do=$((to_do + $2))
    return 1
  fi
  if is_there "$1"; then
    say "$1: there already"
    return 1
  fi
  say "$1: some $(((to_do + 59) / 60)) min of measuring are left"
  to_do=$((to_do - $2))
}
# A run that breaks off is a row of the table that says so, not the end of the others.
pair() { # name, warm-up, peer's address and label, scenario and options...
  local name=$1 first=$2 peer=$3 label=$4
  shift 4
  progress "$name" $((2 * (first + duration) * rounds)) || return 0
  if y "$@" --bootstrap "$katomic" --label katomic --vs "$peer" --vs-label "$label" --warmup "$first" --rounds "$rounds" \
    >"$out/$name.jsonl" 2>"$out/$name.err"; then
    echo yes >"$out/$name.done"
  else
    echo "   $name ended with $?: see $out/$name.err" >&2
    tail -3 "$out/$name.err" >&2
  fi
}
counted() { # as pair; what the nodes counted meanwhile is kept
  if is_there "$1"; then pair "$@"; return; fi
  metrics "before-$1"
  pair "$@"
  metrics "after-$1"
}
alone() { # name, scenario and options...
  local name=$1
  shift
  progress "$name" $((5 + duration)) || return 0
  if y "$@" --bootstrap "$katomic" --label katomic --warmup 5 >"$out/$name.jsonl" 2>"$out/$name.err"; then echo yes >"$out/$name.done"; fi
}
rss_of() { # pids...: their resident memory in MiB
  local pid sum=0
  for pid in "$@"; do sum=$((sum + $(awk '/VmRSS/{print int($2/1024)}' "/proc/$pid/status" 2>/dev/null || echo 0))); done
  echo "$sum"
}
memory() {
  progress memory "$settle" || return 0
  sleep "$settle"
  mapfile -t kafka_pids < <(cat "$out"/kafka/node-*/pid)
  echo "{\"katomic_mib\": $(rss_of "${pids[@]}"), \"kafka_mib\": $(rss_of "${kafka_pids[@]}")}" >"$out/memory.json"
  echo yes >"$out/memory.done"
}
produce_all() { # prefix, peer, label
  # A short warm-up for 1 MB: at hundreds of MB/s and several copies a disk is soon full. Small records are as many as they are slow, and
  # want a driver that is compiled.
  local first=$((warmup < 5 ? warmup : 5))
  pair "$1-produce-100B" "$warmup" "$2" "$3" produce --size 100B
  pair "$1-produce-1KiB" "$warmup" "$2" "$3" produce --size 1KiB
  pair "$1-produce-1MB" "$first" "$2" "$3" produce --size 1MB
  pair "$1-single" "$warmup" "$2" "$3" produce --rate 2000 --size 512B --linger 0
}
checks() { # is what was stored right?
  alone check-verify txn --producers 10 --verify
  alone check-abort txn-abort --producers 10 --offsets
  alone check-outbox outbox --mode outbox --rate 2000
  alone check-outbox-txn outbox --mode txn --rate 2000
}
