// queue ADDRESS NAME JOB_MS: a share consumer on default settings, for compat-tests/queues/test_consumers.py.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	seeds, name := strings.Split(os.Args[1], ","), os.Args[2]
	job, err := time.ParseDuration(os.Args[3] + "ms")
	check(err)
	client, err := kgo.NewClient(kgo.SeedBrokers(seeds...), kgo.ShareGroup(name), kgo.ConsumeTopics(name))
	check(err)
	for {
		fetches := client.PollFetches(context.Background())
		check(fetches.Err())
		for record := range fetches.RecordsAll() {
			time.Sleep(job)
			fmt.Printf("job: %s %d\n", record.Value, record.DeliveryCount())
			if strings.HasPrefix(string(record.Value), "poison") {
				os.Exit(9)
			}
		}
	}
}
