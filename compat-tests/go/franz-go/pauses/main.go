// pauses BOOTSTRAP NAME FORM: does what compat-tests/pauses/application.py does, with franz-go.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	plainlogin "github.com/twmb/franz-go/pkg/sasl/plain"
)

const (
	partitions = 3
	interval   = 50 * time.Millisecond
)

func report(words ...any) {
	fmt.Println(append([]any{time.Now().UnixMilli()}, words...)...)
}

func connect(options ...kgo.Opt) *kgo.Client {
	options = append(options,
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelWarn, nil)))
	if os.Args[3] == "short" {
		options = append(options, kgo.RequestTimeoutOverhead(2*time.Second), kgo.ProduceRequestTimeout(3*time.Second),
			kgo.DialTimeout(time.Second), kgo.MetadataMinAge(500*time.Millisecond), kgo.MetadataMaxAge(5*time.Second))
	}
	if user := os.Getenv("COMPAT_SASL_USER"); user != "" {
		options = append(options, kgo.SASL(plainlogin.Auth{User: user, Pass: os.Getenv("COMPAT_SASL_PASSWORD")}.AsMechanism()))
	}
	client, err := kgo.NewClient(options...)
	if err != nil {
		log.Fatal(err)
	}
	return client
}

func record(number, place int) *kgo.Record {
	return &kgo.Record{Partition: int32(place % partitions), Value: []byte(strconv.Itoa(number))}
}

func plain(name string) {
	client := connect(kgo.DefaultProduceTopic(name + "-plain"))
	for number := 0; ; number++ {
		if err := client.ProduceSync(context.Background(), record(number, number)).FirstErr(); err != nil {
			report("failed plain", err)
		} else {
			report("plain 0", number)
		}
		time.Sleep(interval)
	}
}

func transaction(client *kgo.Client, number int) error {
	if err := client.BeginTransaction(); err != nil {
		return err
	}
	if err := client.ProduceSync(context.Background(), record(number, number), record(number, number+1)).FirstErr(); err != nil {
		return err
	}
	return client.EndTransaction(context.Background(), kgo.TryCommit)
}

func transactional(name string) {
	var client *kgo.Client
	for number := 0; ; number++ {
		if client == nil {
			client = connect(kgo.TransactionalID(name), kgo.DefaultProduceTopic(name+"-transactional"))
		}
		if err := transaction(client, number); err != nil {
			report("failed transactional", err)
			client.Close()
			client = nil
		} else {
			report("transactional 0", number)
		}
		time.Sleep(interval)
	}
}

func main() {
	report("loaded")
	io.Copy(io.Discard, os.Stdin)
	report("started")
	go plain(os.Args[2])
	go transactional(os.Args[2])
	client := connect(kgo.ConsumerGroup(os.Args[2]), kgo.ConsumeTopics("feed"))
	for {
		fetches := client.PollFetches(context.Background())
		fetches.EachError(func(_ string, _ int32, err error) { report("failed consumer", err) })
		fetches.EachRecord(func(read *kgo.Record) { report("consumer", read.Partition, string(read.Value)) })
	}
}
