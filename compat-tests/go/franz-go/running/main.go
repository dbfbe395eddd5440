// The franz-go clients of compat-tests/link/running.py, which describes the arguments and the output.
package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	bootstrap, topic, limit = os.Args[1], os.Args[2], os.Args[3]
	ctx                     = context.Background()
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func connect(options ...kgo.Opt) *kgo.Client {
	return must(kgo.NewClient(append(options, kgo.SeedBrokers(strings.Split(bootstrap, ",")...))...))
}

func transact(client *kgo.Client, record *kgo.Record) error {
	if err := client.BeginTransaction(); err != nil {
		return err
	}
	if err := client.ProduceSync(ctx, record).FirstErr(); err != nil {
		return err
	}
	return client.EndTransaction(ctx, kgo.TryCommit)
}

// recovers aborts the open transaction, and reports whether the client can begin another.
func recovers(client *kgo.Client) bool {
	abort := func() bool { return client.EndTransaction(ctx, kgo.TryAbort) == nil }
	return abort() && client.BeginTransaction() == nil && abort()
}

func produce(role string, options ...kgo.Opt) {
	options = append(options, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	client := connect(options...)
	for number := int64(0); ; number++ {
		for number >= must(os.Stat(limit)).Size() {
			time.Sleep(50 * time.Millisecond)
		}
		value := fmt.Sprint(role, "-", number)
		record := &kgo.Record{Topic: topic, Partition: int32(number % 3), Value: []byte(value)}
		var err error
		if role == "transactional" {
			err = transact(client, record)
		} else {
			err = client.ProduceSync(ctx, record).FirstErr()
		}
		if err == nil {
			fmt.Println("acknowledged", role, value)
			continue
		}
		fmt.Println("failed", role, err)
		if role == "transactional" && !recovers(client) {
			fmt.Println("replaced", role, err)
			client.Close()
			client = connect(options...)
		}
	}
}

func consume(role string, options ...kgo.Opt) {
	client := connect(append(options, kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))...)
	for {
		fetches := client.PollFetches(ctx)
		fetches.EachError(func(_ string, _ int32, err error) { fmt.Println("failed", role, err) })
		fetches.EachRecord(func(record *kgo.Record) { fmt.Println("read", role, string(record.Value)) })
	}
}

func main() {
	go produce("idempotent")
	go produce("transactional", kgo.TransactionalID(topic))
	go consume("classic", kgo.ConsumerGroup(topic+"-classic"))
	consume("assign")
}
