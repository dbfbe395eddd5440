// Leaves the state that months of clients would, as fast as a cluster takes it.
// compat-tests/operations/second_year runs it.
//
//	aged LEADER KIND FIRST COUNT    makes the items FIRST to FIRST+COUNT-1 of a kind
//	aged LEADER commits 0 COUNT     prints the median time of COUNT small transactions, in ms
package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"log"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

const (
	// The partitions that one request writes.
	width       = 50
	connections = 48
	// No node's clock is further behind, and retention keeps such records.
	recordAge = 6 * 24 * time.Hour
)

var (
	ctx        = context.Background()
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func check(code int16) { must(0, kerr.ErrorForCode(code)) }

type writer struct{ *kgo.Broker }

// Returns a batch with one record for each key.
func batch(producer int64, attributes int16, keys ...string) []byte {
	now, count := time.Now().Add(-recordAge).UnixMilli(), int32(len(keys))
	all := kmsg.RecordBatch{
		Magic: 2, Attributes: attributes, ProducerID: producer,
		FirstTimestamp: now, MaxTimestamp: now, NumRecords: count, LastOffsetDelta: count - 1,
	}
	if producer < 0 {
		all.ProducerEpoch, all.FirstSequence = -1, -1
	}
	for at, key := range keys {
		record := kmsg.Record{OffsetDelta: int32(at), Key: []byte(key), Value: []byte("value")}
		record.Length = int32(len(record.AppendTo(nil)) - 1)
		all.Records = record.AppendTo(all.Records)
	}
	bytes := all.AppendTo(nil)
	binary.BigEndian.PutUint32(bytes[8:], uint32(len(bytes)-12))
	binary.BigEndian.PutUint32(bytes[17:], crc32.Checksum(bytes[21:], castagnoli))
	return bytes
}

func (w writer) produce(id *string, topic string, first int, records func(at int) []byte) {
	to := kmsg.ProduceRequestTopic{Topic: topic}
	for at := range width {
		to.Partitions = append(to.Partitions, kmsg.ProduceRequestTopicPartition{Partition: int32(first + at), Records: records(at)})
	}
	request := kmsg.ProduceRequest{TransactionID: id, Acks: -1, TimeoutMillis: 60_000, Topics: []kmsg.ProduceRequestTopic{to}}
	for _, partition := range must(request.RequestWith(ctx, w)).Topics[0].Partitions {
		check(partition.ErrorCode)
	}
}

func (w writer) init(id string) int64 {
	request := kmsg.InitProducerIDRequest{TransactionalID: &id, TransactionTimeoutMillis: 900_000, ProducerID: -1, ProducerEpoch: -1}
	response := must(request.RequestWith(ctx, w))
	check(response.ErrorCode)
	return response.ProducerID
}

// Does what a subtask of Flink's sink does for a checkpoint: one transaction with a new id.
func (w writer) checkpoint(number int) {
	id, topic := fmt.Sprintf("flink-sink-%d-%d", number%8, number/8), kmsg.AddPartitionsToTxnRequestTopic{Topic: "events"}
	for at := range int32(width) {
		topic.Partitions = append(topic.Partitions, at)
	}
	producer := w.init(id)
	add := kmsg.AddPartitionsToTxnRequest{TransactionalID: id, ProducerID: producer, Topics: []kmsg.AddPartitionsToTxnRequestTopic{topic}}
	check(must(add.RequestWith(ctx, w)).Topics[0].Partitions[0].ErrorCode)
	const transactional = 0x10
	records := batch(producer, transactional, "key")
	w.produce(&id, topic.Topic, 0, func(int) []byte { return records })
	end := kmsg.EndTxnRequest{TransactionalID: id, ProducerID: producer, Commit: true}
	check(must(end.RequestWith(ctx, w)).ErrorCode)
}

func (w writer) joinAndLeave(group string) {
	join := kmsg.JoinGroupRequest{Group: group, SessionTimeoutMillis: 45_000, RebalanceTimeoutMillis: 300_000, ProtocolType: "consumer"}
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
	// The first response only gives the member its id.
	join.MemberID = must(join.RequestWith(ctx, w)).MemberID
	check(must(join.RequestWith(ctx, w)).ErrorCode)
	leave := kmsg.LeaveGroupRequest{Group: group, Members: []kmsg.LeaveGroupRequestMember{{MemberID: join.MemberID}}}
	check(must(leave.RequestWith(ctx, w)).Members[0].ErrorCode)
}

func (w writer) group(number int) {
	w.joinAndLeave(fmt.Sprint("abandoned-", number))
	topic := kmsg.OffsetCommitRequestTopic{Topic: "events"}
	for at := range int32(width) {
		topic.Partitions = append(topic.Partitions, kmsg.OffsetCommitRequestTopicPartition{Partition: at, LeaderEpoch: -1})
	}
	request := kmsg.OffsetCommitRequest{Group: fmt.Sprint("abandoned-", number), Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{topic}}
	check(must(request.RequestWith(ctx, w)).Topics[0].Partitions[0].ErrorCode)
}

// Each kind has the number of items that one step makes, and that step.
var kinds = map[string]struct {
	items int
	step  func(w writer, first int)
}{
	"checkpoints": {1, writer.checkpoint},
	"groups":      {1, writer.group},
	"ids":         {1, func(w writer, number int) { w.init(fmt.Sprint("unused-", number)) }},
	// InitProducerId leaves no state without a transactional id, so these producers choose their own ids.
	"producers": {width, func(w writer, first int) {
		w.produce(nil, "events", 0, func(at int) []byte { return batch(int64(first+at), 0, "key") })
	}},
	"partitions": {width, func(w writer, first int) {
		w.produce(nil, "wide", first, func(int) []byte { return batch(-1, 0, "key") })
	}},
	"keys": {100 * width, func(w writer, first int) {
		w.produce(nil, "compacted", 0, func(at int) []byte {
			keys := make([]string, 100)
			for number := range keys {
				keys[number] = strconv.Itoa(first + 100*at + number)
			}
			return batch(-1, 0, keys...)
		})
	}},
}

func commits(address string, count int) {
	client := must(kgo.NewClient(kgo.SeedBrokers(address), kgo.TransactionalID("probe"), kgo.ProducerLinger(0)))
	var times []float64
	for range count {
		began := time.Now()
		must(0, client.BeginTransaction())
		must(client.ProduceSync(ctx, &kgo.Record{Topic: "probe", Value: make([]byte, 512)}).First())
		must(0, client.EndTransaction(ctx, kgo.TryCommit))
		times = append(times, 1000*time.Since(began).Seconds())
	}
	slices.Sort(times)
	fmt.Println(times[count/2])
}

func main() {
	address, first, count := os.Args[1], must(strconv.Atoi(os.Args[3])), must(strconv.Atoi(os.Args[4]))
	if os.Args[2] == "commits" {
		commits(address, count)
		return
	}
	kind := kinds[os.Args[2]]
	var steps atomic.Int64
	var writers sync.WaitGroup
	for range connections {
		writers.Go(func() {
			patient := []kgo.Opt{kgo.RequestTimeoutOverhead(5 * time.Minute), kgo.ProduceRequestTimeout(time.Minute)}
			client := must(kgo.NewClient(append(patient, kgo.SeedBrokers(address), kgo.MaxVersions(kversion.V3_0_0()))...))
			for {
				done := kind.items * int(steps.Add(1)-1)
				if done >= count {
					return
				}
				kind.step(writer{client.SeedBrokers()[0]}, first+done)
			}
		})
	}
	writers.Wait()
}
