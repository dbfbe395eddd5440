#!/usr/bin/env bash
# Proves on small file systems of its own that a full disk loses nothing and needs no restart. Needs root, for mounting.
# usage: scripts/full_disk.sh [MIB [TEST]]      size of a single node's disk, default 300; a part of a test's name
set -euo pipefail
cd "$(dirname "$0")/.."
dir=$(mktemp -d)
finish() {
  for disk in "$dir"/{disk,second,third}; do
    ! mountpoint -q "$disk" || umount "$disk"
  done
  rm -rf "$dir"
}
trap finish EXIT
mount_disk() {
  mkdir "$dir/$1"
  truncate -s "$2M" "$dir/$1.image"
  mkfs.ext4 -q -m 0 "$dir/$1.image"
  mount -o loop "$dir/$1.image" "$dir/$1"
}
mount_disk disk "${1:-300}"
mount_disk second 140
mount_disk third 140
SMALL_DISK=$dir/disk SMALL_FOLLOWER_DISKS=$dir/second:$dir/third \
  cargo test --locked --test wire -- --ignored --nocapture --test-threads 1 "full_disk::${2:-}"
