#!/usr/bin/env bash
# Adds Redpanda's user, paths and entry point to a root directory that has /usr/bin/katomic.
# usage: docker/redpanda/install.sh ROOT
set -euo pipefail
here=$(dirname "$0")
root=${1:?the root directory of the image}

install -d "$root/etc"
echo 'redpanda:x:101:101::/var/lib/redpanda:/bin/bash' >>"$root/etc/passwd"
echo 'redpanda:x:101:' >>"$root/etc/group"
# A new volume gets the owner of its mount point. rpk keeps the node's listeners in /run/redpanda.
install -d -o 101 -g 101 "$root"/{etc/redpanda,var/lib/redpanda,var/lib/redpanda/data,run/redpanda}
install -m 644 -o 101 -g 101 "$here/redpanda.yaml" "$root/etc/redpanda/redpanda.yaml"
install "$here/entrypoint.sh" "$root/entrypoint.sh"
install -d "$root/opt/redpanda/bin"
for name in rpk redpanda; do
  ln -sf katomic "$root/usr/bin/$name"
  ln -sf ../../../usr/bin/katomic "$root/opt/redpanda/bin/$name"
done
# Katomic's default data directory, for a mounted redpanda.yaml that names none.
ln -sfn var/lib/redpanda/data "$root/katomic-data"
