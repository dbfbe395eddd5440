package main

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Longer than the group's lock.
const stall = 4 * time.Second

// feed produces 50 jobs a second, whose values tell the workers what to do. It prints each acknowledged one.
func feed() {
	client := connect(kgo.DefaultProduceTopic(*topic), kgo.UnknownTopicRetries(-1))
	for number := 0; ; number++ {
		kind := map[int]string{7: "reject", 41: "fail", 77: "stall"}[number%100]
		client.Produce(ctx, kgo.KeyStringRecord(strconv.Itoa(number), kind), func(job *kgo.Record, err error) {
			must(err)
			fmt.Printf("%s\n", job.Key)
		})
		time.Sleep(20 * time.Millisecond)
	}
}

func work() {
	epoch := readEpoch()
	for range *workers {
		client := connect(kgo.ShareGroup(*group), kgo.ConsumeTopics(*topic), kgo.ShareMaxRecords(5), kgo.ShareMaxRecordsStrict())
		go func() {
			for {
				client.PollFetches(ctx).EachRecord(func(job *kgo.Record) { run(epoch, job) })
			}
		}()
	}
	select {}
}

// run names each run of a job in its outputs, so that outputs of two runs cannot pass for those of one.
func run(epoch string, job *kgo.Record) {
	switch kind := string(job.Value); {
	case kind == "reject":
		job.Ack(kgo.AckReject)
	case kind == "fail":
		// The next poll accepts it, which must count as a failure.
	case kind == "stall" && job.DeliveryCount() == 1:
		time.Sleep(stall)
		fallthrough
	default:
		key, id := string(job.Key), strconv.FormatUint(rand.Uint64(), 36)
		if settle(epoch, job, object{"topic": "mail", "key": key, "value": id}, object{"topic": "audit", "key": key, "value": id}) {
			fmt.Println("stored", key, id)
		} else {
			fmt.Println("late", key, id)
		}
	}
}
