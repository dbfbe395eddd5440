#!/usr/bin/env bash
# Starts a fourth node, which waits to be added to the cluster `main`, and prints the name of the file that `add-controller` reads.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
dir=$STATE_DIR/joining
set_up_broker joining "$STATE_DIR" 4
own=$(. "$dir/ports" && echo "${RPC[3]}")
# Its seeds are the nodes of `main`.
(. "$STATE_DIR/main/ports" && echo "RPC=(${RPC[*]} $own)") >>"$dir/ports"
# As docs/reference/cluster.md says: the controller's configuration, and the id of its directory, in one file.
cat >"$dir/meta.properties" <<END
node.id=4
process.roles=controller
controller.listener.names=CONTROLLER
listeners=CONTROLLER://127.0.0.1:$own
metadata.log.dir=$dir
directory.id=AAAAAAAAAAAAAAAAAAAAAA
END
# That returns when the node serves, which it does once it has been added.
"$BROKER" start joining 4 >"$dir/start.log" 2>&1 &
echo "$dir/meta.properties"
