package main

import (
	"flag"
	"fmt"
	"log"
	"os/signal"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	jobTime = flag.Duration("job-time", 0, "how long a careless worker takes for a job")
	perPoll = flag.Int("per-poll", 0, "the records of its polls; by default all that were fetched")
)

// careless is a share consumer on default settings. It prints each job with the time, and closes on SIGTERM.
func careless() {
	running, stop := signal.NotifyContext(ctx, syscall.SIGTERM)
	defer stop()
	epoch := ""
	if *proxies != "" {
		epoch = readEpoch()
	}
	client := connect(kgo.ShareGroup(*group), kgo.ConsumeTopics(*topic))
	defer client.Close()
	for running.Err() == nil {
		for job := range client.PollRecords(running, *perPoll).RecordsAll() {
			if job.Value == nil {
				log.Fatal("a job without a value")
			}
			time.Sleep(*jobTime)
			if epoch != "" {
				settle(epoch, job, object{"topic": *topic + "-out", "value": fmt.Sprint(job.Offset)})
			}
			fmt.Printf("job: %d %f\n", job.Offset, float64(time.Now().UnixMicro())/1e6)
		}
	}
}
