#!/usr/bin/env bash
# The suite of sarama 1.43; called by ../../run.sh, which starts the brokers and sets the environment.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$(dirname "$0")"
: "${RESULTS:?start it with compat-tests/run.sh go/sarama-1.43}"
go_suite sarama-1.43 "$(sed -n 's/.*IBM\/sarama v\([0-9.]*\)$/\1/p' go.mod)"
