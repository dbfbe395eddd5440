#!/usr/bin/env bash
# Moves topics and groups from Apache Kafka to Katomic with MirrorMaker 2, by the recipe of docs/migration.md.
# usage: compat-tests/mirror/run.sh [--exactly-once] [--keep]
#
#   --exactly-once  adds the manual's settings for transactions, and kills and restarts MirrorMaker on the way
#   --keep          keeps the brokers' data and all logs. A run that fails keeps them too.
#
# KATOMIC_BIN names a Katomic binary to use instead of building one. The last line is `mirror: PASS` or `mirror: FAIL`.
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
here=$COMPAT/mirror

keep='' options=()
for option in "$@"; do
  case $option in
    --exactly-once) options+=("$option") ;;
    --keep) keep=yes ;;
    *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
  esac
done

need_java
python=$(python_venv)
jars=$COMPAT_CACHE/mirror
if ! cmp -s "$here/pom.xml" "$jars/installed.xml"; then
  echo "downloading MirrorMaker 2"
  rm -rf "$jars"
  mvn -q -B -f "$here/pom.xml" dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory="$jars" ||
    die "MirrorMaker's jars could not be resolved"
  cp "$here/pom.xml" "$jars/installed.xml"
fi

dir=$(mktemp -d "${TMPDIR:-/tmp}/katomic-mirror.XXXXXX")
finish() {
  local code=$? target
  for target in kafka katomic; do
    [ ! -e "$dir/$target/main/ports" ] || STATE_DIR=$dir/$target "$COMPAT/broker.sh" kill main || true
  done
  if [ -n "$keep" ] || [ $code != 0 ]; then echo "kept: $dir" >&2; else rm -rf "$dir"; fi
  if [ $code = 0 ]; then echo "mirror: PASS"; else echo "mirror: FAIL"; fi
}
trap finish EXIT
trap 'exit 130' INT TERM

# Small JVMs without the optimizing compiler start sooner, and this load needs no more.
export JDK_JAVA_OPTIONS=-XX:TieredStopAtLevel=1
for target in katomic kafka; do
  echo "starting $target"
  export STATE_DIR=$dir/$target
  mkdir "$STATE_DIR"
  set_up_target $target "$STATE_DIR"
  set_up_broker main "$STATE_DIR"
  "$COMPAT/broker.sh" start main
  options+=("--$target" "127.0.0.1:$(sed -n 's/^PORT=(\(.*\))$/\1/p' "$STATE_DIR/main/ports")")
done
"$python" -B -u "$here/move.py" "${options[@]}" --manual "$ROOT/docs/migration.md" --jars "$jars" --dir "$dir"
