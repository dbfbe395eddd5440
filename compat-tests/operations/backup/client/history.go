// A large partition: writing it, comparing it with what was written, and reading it as fast as possible.

package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	recordBytes = 16 << 10
	// A prime, so that the first 16 million records all differ.
	starts     = 16_777_213
	fetchBytes = 4 << 20
	stallLimit = 2 * time.Minute
)

// newValues returns the function from an offset to its value. Values are random bytes, which do not compress.
func newValues() func(int64) []byte {
	pool := make([]byte, starts+recordBytes)
	rand.NewChaCha8([32]byte{}).Read(pool)
	return func(offset int64) []byte { return pool[offset*1_000_003%starts:][:recordBytes] }
}

func keyOf(offset int64) []byte { return binary.BigEndian.AppendUint64(nil, uint64(offset)) }

// fill writes the records from..to of partition 0.
func fill() error {
	client, err := connect(kgo.DefaultProduceTopic(*topic), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.MaxBufferedRecords(1024), kgo.RecordDeliveryTimeout(stallLimit))
	if err != nil {
		return err
	}
	defer client.Close()
	valueAt, results := newValues(), kgo.AbortingFirstErrPromise(client)
	for offset := *from; offset < *to; offset++ {
		client.Produce(context.Background(), &kgo.Record{Key: keyOf(offset), Value: valueAt(offset)}, results.Promise())
	}
	return results.Err()
}

// compare reads the records from..to with an ordinary consumer, and compares every byte of their keys and values.
func compare() error {
	start := map[string]map[int32]kgo.Offset{*topic: {0: kgo.NewOffset().At(*from)}}
	client, err := connect(kgo.ConsumePartitions(start), kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		kgo.FetchMaxPartitionBytes(fetchBytes), kgo.FetchMaxWait(500*time.Millisecond))
	if err != nil {
		return err
	}
	defer client.Close()
	valueAt := newValues()
	for next := *from; next < *to; {
		ctx, cancel := context.WithTimeout(context.Background(), stallLimit)
		fetches := client.PollRecords(ctx, int(*to-next))
		cancel()
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("at offset %d: %w", next, err)
		}
		for _, record := range fetches.Records() {
			isEqual := bytes.Equal(record.Key, keyOf(next)) && bytes.Equal(record.Value, valueAt(next))
			if record.Offset != next || !isEqual {
				return fmt.Errorf("expected the record of offset %d, and got another at offset %d", next, record.Offset)
			}
			next++
		}
	}
	return nil
}

// fetch reads the batches from..to from the leader, and prints their bytes and the seconds. Like download, it reads
// into one buffer and does not look at the data. It has one connection, with one request at a time.
func fetch() error {
	began := time.Now()
	connection, err := net.Dial("tcp", *bootstrap)
	if err != nil {
		return err
	}
	defer connection.Close()
	buffer, total, progressed := make([]byte, 2*fetchBytes), 0, time.Now()
	for next := *from; next < *to; {
		connection.SetDeadline(progressed.Add(stallLimit))
		batches, err := fetchOnce(connection, buffer, next)
		if err != nil {
			return fmt.Errorf("at offset %d: %w", next, err)
		}
		// A batch has its base offset at byte 0, the length of its rest at 8, and its last offset delta at 23.
		for len(batches) >= 27 {
			size := 12 + int(binary.BigEndian.Uint32(batches[8:]))
			if size > len(batches) {
				break
			}
			next = int64(binary.BigEndian.Uint64(batches)) + int64(binary.BigEndian.Uint32(batches[23:])) + 1
			batches, total, progressed = batches[size:], total+size, time.Now()
		}
	}
	fmt.Println(total, time.Since(began).Seconds())
	return nil
}

func fetchOnce(connection net.Conn, buffer []byte, offset int64) ([]byte, error) {
	partition := kmsg.NewFetchRequestTopicPartition()
	partition.FetchOffset, partition.PartitionMaxBytes = offset, fetchBytes
	request := kmsg.NewPtrFetchRequest()
	request.Version, request.MaxWaitMillis, request.MinBytes, request.MaxBytes = 11, 500, 1, fetchBytes
	request.Topics = []kmsg.FetchRequestTopic{{Topic: *topic, Partitions: []kmsg.FetchRequestTopicPartition{partition}}}
	if _, err := connection.Write(kmsg.NewRequestFormatter().AppendRequest(nil, request, 1)); err != nil {
		return nil, err
	}
	// The response's length, and its correlation id.
	if _, err := io.ReadFull(connection, buffer[:8]); err != nil {
		return nil, err
	}
	size := int(binary.BigEndian.Uint32(buffer)) - 4
	body := slices.Grow(buffer[:0], size)[:size]
	if _, err := io.ReadFull(connection, body); err != nil {
		return nil, err
	}
	response := kmsg.FetchResponse{Version: request.Version}
	if err := errors.Join(response.ReadFrom(body), kerr.ErrorForCode(response.ErrorCode)); err != nil {
		return nil, err
	}
	fetched := response.Topics[0].Partitions[0]
	return fetched.RecordBatches, kerr.ErrorForCode(fetched.ErrorCode)
}
