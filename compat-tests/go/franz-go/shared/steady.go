package main

import (
	"crypto/rand"
	"flag"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	steady   = flag.Int("steady", 0, "records of 1,000 bytes that a producer on default settings sends each second")
	spread   = flag.Int("spread", 12, "the partitions over which their keys spread them")
	deleteMB = flag.Int64("delete-mb", 0, "the size of a topic that is deleted when the measured span begins")
	samples  = flag.String("samples", "", "a file for the Unix time and the latency in ms of each small write")
)

// Starts the steady producer, and returns its topics. Every tenth record goes to a topic that keeps retention busy.
func (r *run) startSteady(admin *kadm.Client, clients *sync.WaitGroup) []string {
	if *steady == 0 {
		return nil
	}
	topics, size := []string{r.topic + ".spread", r.topic + ".short"}, kadm.StringPtr("4000000")
	r.create(admin, topics[0], *spread, nil)
	r.create(admin, topics[1], 1, map[string]*string{"segment.bytes": size, "retention.bytes": size})
	producer := must(kgo.NewClient(kgo.SeedBrokers(strings.Split(*bootstrap, ",")...), kgo.UnknownTopicRetries(-1)))
	noise := make([]byte, 1_000_000)
	must(rand.Read(noise))
	clients.Go(func() {
		defer producer.Close()
		for sent, began := 0, time.Now(); r.ctx.Err() == nil; time.Sleep(2 * time.Millisecond) {
			for ; float64(sent) < time.Since(began).Seconds()*float64(*steady); sent++ {
				record := kgo.KeySliceRecord([]byte(strconv.Itoa(sent)), noise[sent%1000*1000:][:1000])
				record.Topic = topics[sent%10/9]
				producer.Produce(r.ctx, record, func(_ *kgo.Record, err error) {
					if r.ctx.Err() == nil {
						r.stored.Add(must(int64(1000), err))
					}
				})
			}
		}
	})
	return topics
}

// Fills the bulk topic, so that it can be deleted.
func (r *run) fill() {
	producer := connect(kgo.DefaultProduceTopic(r.topic+".bulk"), kgo.MaxBufferedRecords(bulkBuffered))
	defer producer.Close()
	value := make([]byte, bulkBytes)
	must(rand.Read(value))
	for range *deleteMB * 1_000_000 / bulkBytes {
		producer.Produce(r.ctx, kgo.SliceRecord(value), func(_ *kgo.Record, err error) { must(0, err) })
	}
	must(0, producer.Flush(r.ctx))
}
