// The benchmark's client for a shared cluster: one paced writer of small records, its readers, and bulk or steady
// producers on other topics. It prints the lines of JSON that scripts/bench/clients.py reads.
package main

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	smallBytes = 512
	bulkBytes  = 900_000
	// As much as the Java producer's default buffer.memory holds.
	bulkBuffered = 36
	patience     = 2 * time.Minute
)

var (
	bootstrap  = flag.String("bootstrap", "", "the brokers, separated by commas")
	rate       = flag.Float64("rate", 50, "small writes a second; 0 leaves the bulk producers alone")
	readers    = flag.Int64("readers", 0, "consumers that each read all small records")
	partitions = flag.Int("partitions", 4, "partitions of the small records' topic")
	producers  = flag.Int("bulk", 0, "bulk producers")
	commits    = flag.Bool("commits", false, "each small write is a transaction, and lasts until its commit")
	open       = flag.Bool("open", false, "small writes do not wait for each other, and each is a batch of its own")
	warmup     = flag.Float64("warmup", 1, "seconds before the measured span")
	duration   = flag.Float64("duration", 3, "seconds of the measured span")
	started    = time.Now()
)

type run struct {
	ctx                  context.Context
	topic                string
	stored, ready, heard atomic.Int64
	lock                 sync.Mutex
	deliveries           []time.Duration
	samples              []byte
}

func emit(line map[string]any) { _ = json.NewEncoder(os.Stdout).Encode(line) }

func must[T any](value T, err error) T {
	if err != nil {
		emit(map[string]any{"metrics": map[string]any{}, "problems": []string{err.Error()}})
		os.Exit(1)
	}
	return value
}

// Repeats step until it reports success.
func until(what string, step func() bool) {
	for end := time.Now().Add(patience); !step(); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			must(0, fmt.Errorf("timed out waiting for %s", what))
		}
	}
}

func connect(more ...kgo.Opt) *kgo.Client {
	options := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(*bootstrap, ",")...),
		kgo.MetadataMinAge(200 * time.Millisecond),
		kgo.UnknownTopicRetries(-1),
		kgo.ProducerLinger(0),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
	}
	return must(kgo.NewClient(append(options, more...)...))
}

// Creates a topic. Its name is unique, so TOPIC_ALREADY_EXISTS means that a repeated request had already succeeded.
func (r *run) create(admin *kadm.Client, topic string, partitions int, configs map[string]*string) {
	if _, err := admin.CreateTopic(r.ctx, int32(partitions), -1, configs, topic); !errors.Is(err, kerr.TopicAlreadyExists) {
		must(0, err)
	}
}

func (r *run) flood() {
	producer := connect(kgo.DefaultProduceTopic(r.topic+".bulk"), kgo.MaxBufferedRecords(bulkBuffered))
	defer producer.Close()
	noise := make([]byte, bulkBytes)
	must(rand.Read(noise))
	for r.ctx.Err() == nil {
		producer.Produce(r.ctx, kgo.SliceRecord(noise), func(_ *kgo.Record, err error) {
			if r.ctx.Err() == nil {
				r.stored.Add(must(int64(bulkBytes), err))
			}
		})
	}
}

func (r *run) read() {
	consumer := connect(kgo.ConsumeTopics(r.topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer consumer.Close()
	for seen := 0; r.ctx.Err() == nil; {
		for _, record := range consumer.PollFetches(r.ctx).Records() {
			if seen++; seen == *partitions {
				r.ready.Add(1)
			}
			if sent := time.Duration(binary.LittleEndian.Uint64(record.Value)); sent != 0 {
				latency := time.Since(started) - sent
				r.lock.Lock()
				r.deliveries = append(r.deliveries, latency)
				r.lock.Unlock()
				r.heard.Add(1)
			}
		}
	}
}

func (r *run) record(number int) *kgo.Record {
	return &kgo.Record{Topic: r.topic, Partition: int32(number % *partitions), Value: make([]byte, smallBytes)}
}

func (r *run) send(writer *kgo.Client, records ...*kgo.Record) {
	if *commits {
		must(0, writer.BeginTransaction())
	}
	must(0, writer.ProduceSync(r.ctx, records...).FirstErr())
	if *commits {
		must(0, writer.EndTransaction(r.ctx, kgo.TryCommit))
	}
}

// Writes one record at a time for so many seconds, and returns the latencies. A stamped record has the time of its send.
func (r *run) write(writer *kgo.Client, seconds float64, stamped bool) (latencies []time.Duration) {
	end := time.Now().Add(time.Duration(seconds * float64(time.Second)))
	if *open {
		return r.writeOnSchedule(writer, int(seconds**rate), stamped)
	}
	for *rate > 0 && time.Now().Before(end) {
		record, sent := r.record(len(latencies)), time.Now()
		if stamped {
			binary.LittleEndian.PutUint64(record.Value, uint64(sent.Sub(started)))
		}
		r.send(writer, record)
		latencies = append(latencies, time.Since(sent))
		if stamped {
			r.samples = fmt.Appendf(r.samples, "%.3f %.3f\n", float64(sent.UnixMilli())/1000, 1000*time.Since(sent).Seconds())
		}
		time.Sleep(time.Duration(float64(time.Second) / *rate) - time.Since(sent))
	}
	time.Sleep(time.Until(end))
	return latencies
}

// Sends each record when it is due, and returns the latencies from then on.
func (r *run) writeOnSchedule(writer *kgo.Client, count int, stamped bool) []time.Duration {
	began, latencies := time.Now(), make([]time.Duration, count)
	var writes sync.WaitGroup
	for number := range count {
		record, due := r.record(number), began.Add(time.Duration(float64(number) / *rate * float64(time.Second)))
		if stamped {
			binary.LittleEndian.PutUint64(record.Value, uint64(due.Sub(started)))
		}
		time.Sleep(time.Until(due))
		writes.Go(func() {
			r.send(writer, record)
			latencies[number] = time.Since(due)
		})
	}
	writes.Wait()
	return latencies
}

// Starts the readers and the bulk producers, and returns when each reader has read from every partition.
func (r *run) start(writer *kgo.Client, clients *sync.WaitGroup) {
	var first []*kgo.Record
	for partition := 0; *rate > 0 && partition < *partitions; partition++ {
		first = append(first, r.record(partition))
	}
	r.send(writer, first...)
	for range *readers {
		clients.Go(r.read)
		time.Sleep(time.Millisecond)
	}
	for range *producers {
		clients.Go(r.flood)
	}
	until("the clients to start", func() bool {
		return r.ready.Load() == *readers && (*producers == 0 || r.stored.Load() > 0)
	})
}

func main() {
	flag.Parse()
	ctx, stop := context.WithCancel(context.Background())
	r := &run{ctx: ctx, topic: fmt.Sprintf("shared-%x", started.UnixNano())}
	options := []kgo.Opt{kgo.RecordPartitioner(kgo.ManualPartitioner())}
	if *commits {
		options = append(options, kgo.TransactionalID(r.topic))
	}
	if *open {
		options = append(options, kgo.ProducerBatchMaxBytes(2*smallBytes))
	}
	writer := connect(options...)
	admin := kadm.NewClient(writer)
	r.create(admin, r.topic, *partitions, nil)
	r.create(admin, r.topic+".bulk", 6, nil)
	var clients sync.WaitGroup
	r.fill()
	topics := append(r.startSteady(admin, &clients), r.topic, r.topic+".bulk")
	r.start(writer, &clients)
	r.write(writer, *warmup, false)
	if *deleteMB > 0 {
		must(admin.DeleteTopic(ctx, r.topic+".bulk"))
	}

	emit(map[string]any{"mark": "begin"})
	began, before := time.Now(), r.stored.Load()
	writes := r.write(writer, *duration, true)
	seconds, bytes := time.Since(began).Seconds(), float64(r.stored.Load()-before)
	emit(map[string]any{"mark": "end"})
	until("every delivery", func() bool { return r.heard.Load() == *readers*int64(len(writes)) })
	stop()
	clients.Wait()
	must(admin.DeleteTopics(context.Background(), topics...))
	if *samples != "" {
		must(0, os.WriteFile(*samples, r.samples, 0o644))
	}

	metrics := map[string]float64{"mb_per_s": bytes / 1e6 / seconds, "msgs_per_s": float64(len(writes)) / seconds}
	if *producers > 0 {
		metrics["msgs_per_s"] = bytes / bulkBytes / seconds
	}
	for name, times := range map[string][]time.Duration{"write": writes, "delivery": r.deliveries} {
		if slices.Sort(times); len(times) > 0 {
			metrics[name+"_p50_ms"] = 1000 * times[len(times)/2].Seconds()
			metrics[name+"_p99_ms"] = 1000 * times[len(times)*99/100].Seconds()
			metrics[name+"_p999_ms"] = 1000 * times[len(times)*999/1000].Seconds()
			metrics[name+"_max_ms"] = 1000 * times[len(times)-1].Seconds()
		}
	}
	emit(map[string]any{"metrics": metrics, "problems": []string{}})
}
