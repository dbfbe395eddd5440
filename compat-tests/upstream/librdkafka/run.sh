#!/usr/bin/env bash
# The tests of librdkafka's own test-runner that are about transactions, idempotence, groups, share groups, broken connections
# and the admin client, at their full length.
#   upstream/librdkafka/run.sh [--target katomic|kafka] [--keep]
#   CASE=0103 PARALLEL=1 upstream/librdkafka/run.sh     how many run at once (default 3): they mostly wait
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
suite librdkafka "$@"
need npm "apt-get install npm"
need make "apt-get install make g++ zlib1g-dev libssl-dev libzstd-dev rapidjson-dev"
jars=$(kafka_jars)

# librdkafka 2.15.1 with its tests, as Confluent's package for Node carries it.
package=@confluentinc/kafka-javascript@1.10.1 version=2.15.1
checksum=ada7d703bb1d3237e2292bfabf438d663b6160c9f1ac2a2406b5dc4257c81b66
source=$cache/librdkafka-$version
if [ ! -e "$source/built" ]; then
  # Without it the suite builds all the same, and its tests of transactional consumers do nothing.
  c++ -E -x c++ - <<<'#include <rapidjson/document.h>' >/dev/null 2>&1 || die "RapidJSON is missing; install it with: apt-get install g++ rapidjson-dev"
  cc -E - <<<'#include <zstd.h>' >/dev/null 2>&1 || die "0171 needs zstd; install it with: apt-get install libzstd-dev"
  rm -rf "$source"
  mkdir -p "$source"
  (
    cd "$source"
    npm pack --silent "$package" >/dev/null
    sha256sum --quiet -c <<<"$checksum  $(ls ./*.tgz)"
    tar -xzf ./*.tgz --strip-components=3 package/deps/librdkafka
    rm ./*.tgz
    # Their topics have three replicas; the broker here is one node.
    sed -i 's/, 3, 5000)/, 1, 5000)/' tests/{0086-purge.c,0098-consumer-txn.cpp,0103-transactions.c}
    # 0081 means to wait a second longer than a session, but its helper replaces the session timeout of 5 s with 6 s.
    sed -i 's/rd_sleep(6);/rd_sleep(7);/' tests/0081-admin.c
    # 0098 also looks at what is not committed. With COMMITTED_ONLY it leaves these checks out, and goes on.
    awk '/"READ_UNCOMMITTED"\)/ { open = 1 } /delete_topic/ { open = 0 }
      open || /ls_offset \+ 3/ { sub(/^ *(TEST_ASSERT|expect_)/, "if (!getenv(\"COMMITTED_ONLY\")) &") } { print }' \
      tests/0098-consumer-txn.cpp >patched
    mv patched tests/0098-consumer-txn.cpp
    { ./configure --disable-gssapi --disable-curl && make -j2 libs && make -j2 -C tests build; } >build.log 2>&1
    touch built
  ) || die "librdkafka does not build, see $source/build.log"
fi
cd "$source/tests"

# Some tests have a half that is written in Java; they find it like this.
export KAFKA_PATH=$cache/java
rm -rf "$KAFKA_PATH"
mkdir -p "$KAFKA_PATH"/{bin,libs}
tr : '\n' <<<"$jars" | grep -v -- '-test\.jar$' | xargs ln -s -t "$KAFKA_PATH/libs"
printf '#!/bin/sh\nexec java -Xmx256m -XX:TieredStopAtLevel=1 -Dorg.slf4j.simpleLogger.defaultLogLevel=warn -cp "$CLASSPATH:%s/libs/*" "$@"\n' "$KAFKA_PATH" >"$KAFKA_PATH/bin/kafka-run-class.sh"
chmod +x "$KAFKA_PATH/bin/kafka-run-class.sh"
make -s java >&2 || die "the Java half of the tests does not build"

start_broker librdkafka num.partitions=4 group.initial.rebalance.delay.ms=3000 group.share.min.record.lock.duration.ms=1000
out=$STATE_DIR/test-runner
mkdir "$out"
printf 'bootstrap.servers=%s\ntest.topic.random=true\n' "$BOOTSTRAP" >"$out/test.conf"
cat "$out/test.conf" - <<<test.timeout.multiplier=5 >"$out/share.conf"
export RDKAFKA_TEST_CONF=$out/test.conf BROKERS=$BOOTSTRAP LD_LIBRARY_PATH=../src:../src-cpp TEST_KAFKA_VERSION=4.1.0 TEST_LEVEL=1

# NUMBER[=SUBTESTS][,quick|,committed]: 0081 would end at its first part that fails, and 0113 takes ten minutes, so each part runs
# alone; a + stands for a space. The quick form (-Q -E) is for the tests that it does not make empty. The longest come first.
tests=(017{0..3} 0174=chaos 017{5..8} 0179={subscribe_unsubscribe,explicit_ack,implicit_ack,mixed_acks} 018{0,1,4,5}
  0098 0098,committed 0103 0103=control_message 0113=variation:+{0,1,2}
  0113={_subscribe_,change_subscription,assign,delete_topic,add_partition,unsubscribe,wildcard,max_poll,commit_during,x_incremental}
  0094 0076 0018 0026 0137 0137=eof_position 0034,quick 0033,quick 0049 0068 0075 0088 0061 0069 0086 0090 0114 0118 0125 0129 0130
  0011,quick 0012,quick 0015,quick 0017,quick
  0081={Topics,Partitions,Acls,do_test_AlterConfigs,IncrementalAlterConfigs,DescribeConfigs,Records,ConsumerGroup,Cluster,DeleteGroups}
  0081={ListOffsets,ScramCredentials,unclean_destroy})
run_test() {
  local name=${1%,quick} options=(-p1)
  [ "$name" = "$1" ] || options+=(-Q -E)
  [[ $name != *=* ]] || { SUBTESTS=${name#*=} && export SUBTESTS=${SUBTESTS//+/ }; }
  [[ $name != *,committed ]] || export COMMITTED_ONLY=yes
  # The tests of share groups get more time, and leave out their halves with a mock broker.
  [[ $name != 01[78]* ]] || { options+=(-L) && RDKAFKA_TEST_CONF=$2/share.conf TEST_KAFKA_VERSION=4.2.0; }
  TESTS=${name%%[=,]*} timeout -k 10 900 ./test-runner "${options[@]}" >"$2/$name.out" 2>&1 || true
}
export -f run_test
# run_tests COUNT TEST...: so many at once, and only those that CASE names.
run_tests() {
  printf '%s\n' "${@:2}" | { grep -- "${CASE:-}" || true; } | xargs -r -P "$1" -I{} bash -c 'run_test "$@"' _ {} "$out"
}
run_tests "${PARALLEL:-3}" "${tests[@]}"
# It allows a write 5 ms on top of linger.ms, so nothing may run beside it. Its other half needs no broker.
run_tests 1 0055=test_producer_latency:
report_suite "upstream/librdkafka $version" "$lists/expected.txt" --librdkafka "$out"/*.out
