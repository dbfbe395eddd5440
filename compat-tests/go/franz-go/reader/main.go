// reader ADDRESSES TOPIC OFFSET: the reader of compat-tests/link/reading.py for franz-go.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	brokers, topic := strings.Split(os.Args[1], ","), os.Args[2]
	offset, err := strconv.ParseInt(os.Args[3], 10, 64)
	check(err)
	from := map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(offset)}}
	isolation := kgo.FetchIsolationLevel(kgo.ReadCommitted())
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.ConsumePartitions(from), isolation)
	check(err)
	for {
		fetches := client.PollFetches(context.Background())
		check(fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) { fmt.Println(record.Offset) })
	}
}
