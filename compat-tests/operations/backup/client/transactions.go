// The transactional load of a disaster, and the reader that lists what a restored node has of it.

package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// A worker's name is its transactional id and its group. The nodes log every transaction of the "logged" ones.
var workers = []struct {
	name  string
	isTV1 bool
}{{"tv2", false}, {"tv1", true}, {"logged-tv2", false}, {"logged-tv1", true}}

// The records of one transaction. history.py knows how many they are.
var parts = []struct {
	topic     string
	partition int32
	size      int
}{{"plain", 0, 50}, {"plain", 1, 50}, {"tiered", 0, 700}, {"tiered", 1, 300}, {"compacted", 0, 50}}

const (
	pace       = 15 * time.Millisecond
	abortShare = 0.15
	// A worker gives a transaction up after this time, and goes on with a new producer.
	patience = 3 * time.Second
)

func valueOf(key []byte, size int) []byte {
	hash := fnv.New64a()
	hash.Write(key)
	return bytes.Repeat(hash.Sum(nil), size/8)
}

// transact runs transactions until it is killed. For each it prints the worker, a number, the outcome, and the
// milliseconds at which EndTxn was about to be sent and had returned. A commit prints "unknown" before it is sent.
func transact() error {
	failed := make(chan error)
	for _, worker := range workers {
		go func() { failed <- work(worker.name, worker.isTV1) }()
	}
	return <-failed
}

func work(name string, isTV1 bool) error {
	versions := kversion.V4_0_0()
	if isTV1 {
		versions = kversion.V3_7_0()
	}
	for number := int64(1); ; {
		client, err := connect(kgo.TransactionalID(name), kgo.MaxVersions(versions), kgo.ProducerLinger(0),
			kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(100*time.Millisecond),
			kgo.RetryBackoffFn(func(int) time.Duration { return 50 * time.Millisecond }))
		if err != nil {
			return err
		}
		for ; err == nil; number++ {
			time.Sleep(pace)
			// A context does not end a request to a paused node, but closing the client does.
			watchdog := time.AfterFunc(patience, client.Close)
			err = runTransaction(client, name, number, isTV1)
			if !watchdog.Stop() {
				err = errors.New("timed out")
			} else if err != nil {
				client.Close()
			}
		}
		fmt.Fprintf(os.Stderr, "%s %d: %v\n", name, number-1, err)
	}
}

func runTransaction(client *kgo.Client, name string, number int64, isTV1 bool) error {
	ctx := context.Background()
	if err := client.BeginTransaction(); err != nil {
		return err
	}
	var records []*kgo.Record
	for at, part := range parts {
		key := fmt.Appendf(nil, "%s %d %d", name, number, at)
		value := valueOf(key, part.size)
		records = append(records, &kgo.Record{Topic: part.topic, Partition: part.partition, Key: key, Value: value})
	}
	// Records on both sides of the offset, so that a logged transaction has several steps.
	if err := client.ProduceSync(ctx, records[:3]...).FirstErr(); err != nil {
		return err
	}
	if err := commitOffset(ctx, client, name, number, isTV1); err != nil {
		return err
	}
	if err := client.ProduceSync(ctx, records[3:]...).FirstErr(); err != nil {
		return err
	}
	sent, end, outcome := time.Now().UnixMilli(), kgo.TryAbort, "aborted"
	if rand.Float64() >= abortShare {
		end, outcome = kgo.TryCommit, "committed"
		fmt.Println(name, number, "unknown", sent, 0)
	}
	if err := client.EndTransaction(ctx, end); err != nil {
		return err
	}
	fmt.Println(name, number, outcome, sent, time.Now().UnixMilli())
	return nil
}

// commitOffset adds the transaction's number as the offset of the worker's group.
func commitOffset(ctx context.Context, client *kgo.Client, name string, number int64, isTV1 bool) error {
	id, epoch, err := client.ProducerID(ctx)
	if err != nil {
		return err
	}
	if isTV1 {
		add := kmsg.AddOffsetsToTxnRequest{TransactionalID: name, ProducerID: id, ProducerEpoch: epoch, Group: name}
		added, err := add.RequestWith(ctx, client)
		if err != nil {
			return err
		}
		if err := kerr.ErrorForCode(added.ErrorCode); err != nil {
			return err
		}
	}
	commit := kmsg.NewTxnOffsetCommitRequest()
	commit.TransactionalID, commit.Group, commit.ProducerID, commit.ProducerEpoch = name, name, id, epoch
	offsets := []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: number, LeaderEpoch: -1}}
	commit.Topics = []kmsg.TxnOffsetCommitRequestTopic{{Topic: parts[0].topic, Partitions: offsets}}
	committed, err := commit.RequestWith(ctx, client)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(committed.Topics[0].Partitions[0].ErrorCode)
}

// dump prints "record WORKER NUMBER PART" for every record, in the order of each partition, and "offset WORKER NUMBER"
// for every group. It reads uncommitted records too, and fails on a wrong value or a gap between offsets.
func dump() error {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	topics := []string{"plain", "tiered", "compacted"}
	client, err := connect(kgo.MaxVersions(kversion.V4_0_0()), kgo.MetadataMinAge(100*time.Millisecond),
		kgo.ConsumeTopics(topics...), kgo.ConsumeResetOffset(kgo.NoResetOffset().At(0)),
		kgo.FetchMaxWait(100*time.Millisecond))
	if err != nil {
		return err
	}
	defer client.Close()
	out, admin := bufio.NewWriter(os.Stdout), kadm.NewClient(client)
	for _, worker := range workers {
		offsets, err := admin.FetchOffsets(ctx, worker.name)
		if err = errors.Join(err, offsets.Error()); err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
			return err
		}
		offsets.Each(func(offset kadm.OffsetResponse) { fmt.Fprintln(out, "offset", worker.name, offset.At) })
	}
	ends, err := admin.ListEndOffsets(ctx, topics...)
	if err = errors.Join(err, ends.Error()); err != nil {
		return err
	}
	left, next := int64(0), make([]int64, len(parts))
	ends.Each(func(end kadm.ListedOffset) { left += end.Offset })
	for left > 0 {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("with %d records left: %w", left, err)
		}
		for _, record := range fetches.Records() {
			if err := checkRecord(record, next); err != nil {
				return err
			}
			fmt.Fprintf(out, "record %s\n", record.Key)
			left--
		}
	}
	return out.Flush()
}

func checkRecord(record *kgo.Record, next []int64) error {
	for at, part := range parts {
		if part.topic == record.Topic && part.partition == record.Partition && record.Offset == next[at] &&
			bytes.HasSuffix(record.Key, fmt.Appendf(nil, " %d", at)) &&
			bytes.Equal(record.Value, valueOf(record.Key, part.size)) {
			next[at]++
			return nil
		}
	}
	return fmt.Errorf("%s-%d has a wrong record at offset %d: %q", record.Topic, record.Partition, record.Offset,
		record.Key)
}
