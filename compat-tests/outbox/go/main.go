// The user's worker on franz-go: reads up to 128 records, dispatches each, waits for all acknowledgements, commits the source
// offsets, synchronously. After anything that failed it goes back to the committed offsets and produces again, remembering
// no acknowledgement (A1 of docs/outbox.md).
package main

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"hash/fnv"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	batchRecordsMax = 128
	timeout         = 15 * time.Second
)

type settings map[string]string

func (s settings) get(name string) string {
	value, ok := s[name]
	if !ok {
		panic(name + "=... is missing")
	}
	return value
}

// options are those of one client: consumer and producer share it, and so its client.id.
func (s settings) options() []kgo.Opt {
	options := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(s.get("bootstrap"), ",")...),
		kgo.ClientID(s.get("client")),
		kgo.ConsumerGroup(s.get("group")),
		kgo.ConsumeTopics(s.get("source")),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.DisableAutoCommit(),
		// A batch is committed by the member that owns it, or not at all.
		kgo.BlockRebalanceOnPoll(),
		kgo.Balancers(kgo.RangeBalancer()),
		kgo.SessionTimeout(6 * time.Second),
		kgo.HeartbeatInterval(500 * time.Millisecond),
		kgo.FetchMaxWait(100 * time.Millisecond),
		kgo.RequiredAcks(kgo.AllISRAcks()),
		kgo.ProducerLinger(5 * time.Millisecond),
		kgo.ProduceRequestTimeout(4 * time.Second),
		kgo.RecordDeliveryTimeout(8 * time.Second),
		kgo.RequestTimeoutOverhead(5 * time.Second),
		kgo.RetryTimeout(timeout),
		kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client, partitions map[string][]int32) {
			tell("assigned", strconv.Itoa(len(partitions[s.get("source")])))
		}),
		kgo.OnPartitionsRevoked(func(context.Context, *kgo.Client, map[string][]int32) { tell("revoked") }),
		kgo.OnPartitionsLost(func(context.Context, *kgo.Client, map[string][]int32) { tell("lost") }),
	}
	if s.get("mode") == "transactions" {
		options = append(options,
			kgo.TransactionalID(s.get("client")),
			kgo.TransactionTimeout(20*time.Second),
			kgo.RequireStableFetchOffsets(),
		)
	}
	if s.get("mode") == "fused" {
		// Its next life takes its place at once, and is never beside it.
		options = append(options, kgo.InstanceID(s.get("client")))
	}
	return options
}

// dispatches makes one dispatch record for each record of the source.
func (s settings) dispatches(records []*kgo.Record, batch string) []*kgo.Record {
	shards := strings.Split(s.get("shards"), ",")
	made := make([]*kgo.Record, len(records))
	for i, record := range records {
		hash := fnv.New32a()
		hash.Write(record.Key)
		digest := sha256.Sum256(record.Value)
		id := fmt.Sprintf("%s/%d/%d", record.Topic, record.Partition, record.Offset)
		made[i] = &kgo.Record{
			Topic: shards[int(hash.Sum32()%uint32(len(shards)))],
			Key:   record.Key,
			Value: record.Value,
			Headers: []kgo.RecordHeader{
				{Key: "dispatch_id", Value: []byte(id)},
				{Key: "payload_digest", Value: []byte(hex.EncodeToString(digest[:]))},
				{Key: "batch", Value: []byte(batch)},
			},
		}
	}
	return made
}

// source is what both kinds of worker read from.
type source interface {
	PollRecords(ctx context.Context, max int) kgo.Fetches
	AllowRebalance()
}

// next is the next batch; it is nil if there is none for a while.
func next(from source) []*kgo.Record {
	ctx, cancel := context.WithTimeout(context.Background(), 200*time.Millisecond)
	defer cancel()
	fetches := from.PollRecords(ctx, batchRecordsMax)
	for _, one := range fetches.Errors() {
		if one.Err != context.DeadlineExceeded {
			fmt.Fprintln(os.Stderr, "fetch:", one.Topic, one.Partition, one.Err)
		}
	}
	return fetches.Records()
}

func main() {
	s := settings{}
	for _, argument := range os.Args[1:] {
		name, value, _ := strings.Cut(argument, "=")
		s[name] = value
	}
	pace, err := strconv.Atoi(s.get("pace"))
	if err != nil {
		panic(err)
	}
	orders := listen()
	orders.ready()
	from, work, leave := open(s, orders)
	for count := 1; !orders.quits(); {
		records := next(from)
		if len(records) > 0 {
			batch := fmt.Sprintf("%s:%d", s.get("id"), count)
			count++
			tell("batch", batch, strconv.Itoa(len(records)))
			work(records, batch)
		}
		from.AllowRebalance()
		if len(records) > 0 {
			time.Sleep(time.Duration(pace) * time.Millisecond)
		}
	}
	leave()
	tell("bye")
}

func open(s settings, orders *control) (source, func([]*kgo.Record, string), func()) {
	if s.get("mode") == "transactions" {
		w := newTransactional(s, orders)
		return w.session, w.work, w.session.CloseAllowingRebalance
	}
	w := newPlain(s, orders)
	return w.client, w.work, w.client.CloseAllowingRebalance
}
