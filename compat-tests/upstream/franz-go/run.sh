#!/usr/bin/env bash
# franz-go's own tests of its client (pkg/kgo), whole and then its two largest with connections that break all the time.
#   upstream/franz-go/run.sh [--target katomic|kafka] [--keep]
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
suite franz-go "$@"
need go "apt-get install golang (1.27 or later)"

# The version is that of the cases in go/franz-go.
version=$(sed -n 's/.*twmb\/franz-go v\([0-9.]*\)$/\1/p' "$COMPAT/go/franz-go/go.mod")
package=github.com/twmb/franz-go/pkg/kgo
(cd "$COMPAT/go/franz-go" && go test -mod=readonly -c -o "$cache/kgo.test" "$package") || die "go test -c failed"

start_broker franz-go
# Some tests read the sources beside them.
cd "$(cd "$COMPAT/go/franz-go" && go_module github.com/twmb/franz-go)/pkg/kgo"
export KGO_SEEDS=$BOOTSTRAP KGO_TEST_RF=1 KGO_TEST_MAX_TOPIC_PARTS=7 KGO_LOG_LEVEL=none
KGO_TEST_RECORDS=${KGO_TEST_RECORDS:-50000} run_gotest "upstream/franz-go $version" "$lists/expected.txt" \
  "$cache/kgo.test" -test.timeout 20m ${CASE:+-test.run "$CASE"}
[ -n "${CASE:-}" ] ||
  KGO_TEST_CHAOS=1 KGO_TEST_RECORDS=20000 run_gotest "upstream/franz-go $version, chaos" "$lists/chaos.txt" \
    "$cache/kgo.test" -test.timeout 20m -test.run 'TestTxnEtl|TestGroupETL'
