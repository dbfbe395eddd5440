package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	perFetch = flag.Int("per-fetch", 1, "records of one fetch")
	records  = flag.Int64("records", 0, "the measurement ends after this many records")
	seconds  = flag.Float64("seconds", 2, "or after this time")
	output   = flag.String("output", "", "the topic for each job's output; with -http it is stored atomically")
)

// A record of 1 KiB in a batch of its own.
const recordBytes = 1100

// measure prints a line when every worker has had a record, and then the figures as JSON.
func measure() {
	var joined, finished sync.WaitGroup
	var count atomic.Int64
	var began time.Time
	start, latencies, epoch := make(chan struct{}), make([][]time.Duration, *workers), ""
	if *proxies != "" {
		epoch = readEpoch()
	}
	joined.Add(*workers)
	for number := range *workers {
		client := connect(
			kgo.ShareGroup(*group), kgo.ConsumeTopics(*topic), kgo.ShareMaxRecords(int32(*perFetch)),
			kgo.MaxConcurrentFetches(0), kgo.ProducerLinger(0), kgo.ProducerBatchCompression(kgo.NoCompression()),
			kgo.MetadataMinAge(100*time.Millisecond), kgo.FetchMaxWait(500*time.Millisecond),
			// Kafka walks every batch within this limit, however few records the fetch takes.
			kgo.FetchMaxBytes(int32(*perFetch)*recordBytes),
			kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) { must(results.Error()) }),
		)
		defer client.Close()
		finished.Go(func() {
			for cycle(client, epoch) == 0 {
			}
			joined.Done()
			for <-start; time.Since(began).Seconds() < *seconds && count.Load() < *records; {
				before := time.Now()
				count.Add(cycle(client, epoch))
				latencies[number] = append(latencies[number], time.Since(before))
			}
		})
	}
	joined.Wait()
	fmt.Println("joined")
	began = time.Now()
	close(start)
	finished.Wait()
	rate, all := float64(count.Load())/time.Since(began).Seconds(), slices.Concat(latencies...)
	slices.Sort(all)
	must(json.NewEncoder(os.Stdout).Encode(object{"records": count.Load(), "per s": rate, "p50 ms": all[len(all)/2].Seconds() * 1000}))
}

// cycle fetches records and settles them. A whole batch is accepted by the next fetch, and a single job at once.
func cycle(client *kgo.Client, epoch string) int64 {
	fetches := client.PollFetches(ctx)
	fetches.EachError(func(_ string, _ int32, err error) { log.Print(err) })
	for job := range fetches.RecordsAll() {
		if epoch != "" && !settle(epoch, job, object{"topic": *output, "value": string(job.Value)}) {
			log.Fatalf("offset %d was delivered twice", job.Offset)
		} else if epoch == "" && *output != "" {
			must(client.ProduceSync(ctx, &kgo.Record{Topic: *output, Value: job.Value}).FirstErr())
		}
	}
	if *perFetch == 1 && epoch == "" {
		client.MarkAcks(kgo.AckAccept)
		must(client.FlushAcks(ctx))
	}
	return int64(fetches.NumRecords())
}
