// Default readers replay a backlog, for the benchmark of limited links. The program prints the bytes of the records that
// they delivered, and those of the Fetch responses that they received or gave up. Responses still in flight do not count.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

type counts struct{ delivered, received atomic.Int64 }

func (c *counts) OnBrokerRead(_ kgo.BrokerMetadata, key int16, bytes int, _, _ time.Duration, _ error) {
	if key == kmsg.Fetch.Int16() {
		c.received.Add(int64(bytes))
	}
}

func (c *counts) read(brokers []string, topic string) {
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.ConsumeTopics(topic), kgo.WithHooks(c))
	if err != nil {
		log.Fatal(err)
	}
	for {
		client.PollFetches(context.Background()).EachRecord(func(record *kgo.Record) {
			c.delivered.Add(int64(len(record.Value)))
		})
	}
}

func main() {
	bootstrap := flag.String("bootstrap", "", "the brokers, separated by commas")
	topic := flag.String("topic", "", "the topic with the backlog")
	readers := flag.Int("readers", 1, "consumers that each read all of it")
	duration := flag.Duration("duration", 20*time.Second, "how long they read, or longer until a response has ended")
	flag.Parse()
	var total counts
	for range *readers {
		go total.read(strings.Split(*bootstrap, ","), *topic)
	}
	for time.Sleep(*duration); total.received.Load() == 0; {
		time.Sleep(time.Second)
	}
	fmt.Println(total.delivered.Load(), total.received.Load())
}
