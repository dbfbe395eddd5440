#!/usr/bin/env bash
# Lays out the files of the image: one static program, and the folder of its data.
# usage: docker/image.sh DIRECTORY    KATOMIC_STATIC=path does not build
set -euo pipefail
cd "$(dirname "$0")/.."
image=${1:?a directory for the files}

program=${KATOMIC_STATIC:-$(docker/static.sh)}
install -D "$program" "$image/usr/bin/katomic"
# `katomic backup verify` restores into it.
install -d -m 1777 "$image/tmp"
# A volume that is new gets this folder's owner, the user of the image.
install -d -o 101 -g 101 "$image/var/lib/katomic"
# Where compose files for Redpanda mount their volume.
install -d "$image/var/lib/redpanda"
ln -sfn ../katomic "$image/var/lib/redpanda/data"
