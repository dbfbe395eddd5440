#!/usr/bin/env bash
# Runs SeaweedFS as an S3 server for tests: on free loopback ports, with test keys, one bucket and no telemetry.
# usage: scripts/seaweedfs.sh start DIR | stop DIR | install
#
#   start DIR   starts it with its data and weed.log in DIR, and returns once an object can be written. It prints
#               {"endpoint", "pid", "bucket", "access_key", "secret_key"} as JSON. A second start with the same DIR keeps
#               the ports and the objects.
#   stop DIR    kills it and waits until it is gone. DIR stays.
#   install     prints the path of the program: `weed` on the PATH, or else conda-forge's, installed by micromamba.
set -euo pipefail
. "$(dirname "$0")/../compat-tests/lib.sh"

# 4.18 stalls writes for its first 15 s.
VERSION=4.09
BUCKET=katomic ACCESS_KEY=katomic-test SECRET_KEY=katomic-test-secret

program() {
  ! command -v weed || return 0
  local prefix=${XDG_CACHE_HOME:-$HOME/.cache}/katomic-ci/seaweedfs-$VERSION
  if [ ! -e "$prefix/installed" ]; then
    command -v micromamba >/dev/null || die "SeaweedFS is missing; put weed $VERSION on the PATH, or install micromamba"
    rm -rf "$prefix"
    micromamba create -q -y -p "$prefix" -c conda-forge "seaweedfs=$VERSION" >&2 || die "cannot install SeaweedFS"
    touch "$prefix/installed"
  fi
  echo "$prefix/bin/weed"
}

# s3 METHOD PATH [BODY]. curl before 8.1 does not add the hash of the body itself.
s3() {
  curl -fsS --noproxy '*' --max-time 10 -o /dev/null -X "$1" --data-binary "${3:-}" \
    --aws-sigv4 aws:amz:us-east-1:s3 --user "$ACCESS_KEY:$SECRET_KEY" -H 'Content-Type: application/octet-stream' \
    -H "x-amz-content-sha256: $(printf %s "${3:-}" | sha256sum | cut -d ' ' -f 1)" "$endpoint/$2" 2>"$dir/curl.log"
}

running_pid() { cat "$dir/weed.pid" 2>/dev/null || true; }

stop() { end_process "$(running_pid)" "-dir=$dir/data" KILL; }

start() {
  need curl "apt-get install curl"
  need python3 "apt-get install python3"
  ! process_alive "$(running_pid)" "-dir=$dir/data" || die "it already runs in $dir"
  local weed port pid deadline
  weed=$(program)
  mkdir -p "$dir/data"
  [ -s "$dir/port" ] || free_port 8 >"$dir/port"
  port=$(<"$dir/port")
  endpoint=http://127.0.0.1:$port
  # Without the right to create buckets, a write to a missing bucket fails as it does at AWS.
  cat >"$dir/s3.json" <<END
{"identities": [{"name": "katomic", "actions": ["Admin:$BUCKET", "Read", "Write", "List"],
                 "credentials": [{"accessKey": "$ACCESS_KEY", "secretKey": "$SECRET_KEY"}]}]}
END
  # It would take AWS_* variables as one more identity. Its volumes are sparse, and hold up to 256 GiB.
  (cd "$dir" && exec env -i HOME="$dir" "$weed" server -dir="$dir/data" -ip=127.0.0.1 -ip.bind=127.0.0.1 \
    -master.telemetry=false -master.peers=none -master.volumeSizeLimitMB=4096 -volume.max=64 -volume.minFreeSpace=256MiB \
    -s3 -s3.config=s3.json -s3.iam=false -s3.port.iceberg=0 -s3.localSocket=s3.sock -filer.localSocket=filer.sock \
    -s3.port="$port" -s3.port.grpc=$((port + 1)) -master.port=$((port + 2)) -master.port.grpc=$((port + 3)) \
    -volume.port=$((port + 4)) -volume.port.grpc=$((port + 5)) -filer.port=$((port + 6)) \
    -filer.port.grpc=$((port + 7))) </dev/null >>"$dir/weed.log" 2>&1 &
  pid=$!
  echo "$pid" >"$dir/weed.pid"
  trap stop EXIT
  trap 'exit 130' INT TERM
  deadline=$((SECONDS + 120))
  until { s3 PUT "$BUCKET" || true; } && s3 PUT "$BUCKET/ready" ready && s3 DELETE "$BUCKET/ready"; do
    if process_gone "$pid" || [ "$SECONDS" -ge "$deadline" ]; then
      tail -n 20 "$dir/weed.log" "$dir/curl.log" >&2
      die "SeaweedFS did not start; see $dir/weed.log"
    fi
    sleep 0.2
  done
  trap - EXIT
  printf '{"endpoint": "%s", "pid": %s, "bucket": "%s", "access_key": "%s", "secret_key": "%s"}\n' \
    "$endpoint" "$pid" "$BUCKET" "$ACCESS_KEY" "$SECRET_KEY"
}

case $#:${1:-} in
  1:install) program ;;
  2:start | 2:stop) dir=$(realpath -m -- "$2"); "$1" ;;
  *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
esac
