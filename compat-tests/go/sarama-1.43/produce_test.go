// Package compat tests sarama 1.43, which sends MaxTimestamp -1 in every batch.
package compat

import (
	"fmt"
	"os"
	"os/exec"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"
)

const deadline = time.Minute

var brokers = strings.Split(os.Getenv("BOOTSTRAP"), ",")

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// retry repeats an attempt until it succeeds. The client's default retries end sooner than an election.
func retry(t *testing.T, attempt func() error) {
	t.Helper()
	end := time.Now().Add(deadline)
	for err := attempt(); err != nil; err = attempt() {
		if time.Now().After(end) {
			t.Fatal(err)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// produce writes messages to a new topic of one partition, and returns the client and the topic.
func produce(t *testing.T, codec sarama.CompressionCodec, messages []*sarama.ProducerMessage) (sarama.Client, string) {
	t.Helper()
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true // SyncProducer requires it.
	config.Producer.Compression = codec
	client, err := sarama.NewClient(brokers, config)
	must(t, err)
	t.Cleanup(func() { _ = client.Close() })

	replicas, err := strconv.Atoi(os.Getenv("REPLICAS"))
	must(t, err)
	admin, err := sarama.NewClusterAdminFromClient(client)
	must(t, err)
	topic := fmt.Sprintf("old-sarama-%x", time.Now().UnixNano())
	must(t, admin.CreateTopic(topic, &sarama.TopicDetail{NumPartitions: 1, ReplicationFactor: int16(replicas)}, false))
	offsetAt(t, client, topic, sarama.OffsetNewest) // Waits for the partition's leader.

	producer, err := sarama.NewSyncProducerFromClient(client)
	must(t, err)
	for _, message := range messages {
		message.Topic = topic
	}
	must(t, producer.SendMessages(messages))
	must(t, producer.Close())
	// At the default acks=1 Kafka answers before the records are replicated and can be read.
	retry(t, func() error {
		if end := offsetAt(t, client, topic, sarama.OffsetNewest); end != int64(len(messages)) {
			return fmt.Errorf("the end offset is %d after %d records", end, len(messages))
		}
		return nil
	})
	return client, topic
}

func offsetAt(t *testing.T, client sarama.Client, topic string, timestamp int64) (offset int64) {
	t.Helper()
	retry(t, func() (err error) {
		offset, err = client.GetOffset(topic, 0, timestamp)
		return err
	})
	return offset
}

func roundTrip(t *testing.T, codec sarama.CompressionCodec) {
	values := [][]byte{[]byte("value"), nil, {}, []byte(strings.Repeat("long ", 20_000))}
	header := sarama.RecordHeader{Key: []byte("name"), Value: []byte("header")}
	var messages []*sarama.ProducerMessage
	for i, value := range values {
		messages = append(messages, &sarama.ProducerMessage{
			Key: sarama.StringEncoder(strconv.Itoa(i)), Value: sarama.ByteEncoder(value), Headers: []sarama.RecordHeader{header},
		})
	}
	client, topic := produce(t, codec, messages)
	consumer, err := sarama.NewConsumerFromClient(client)
	must(t, err)
	partition, err := consumer.ConsumePartition(topic, 0, sarama.OffsetOldest)
	must(t, err)
	defer partition.AsyncClose()
	for i, value := range values {
		select {
		case got := <-partition.Messages():
			want := []any{int64(i), strconv.Itoa(i), value, []*sarama.RecordHeader{&header}}
			if !reflect.DeepEqual([]any{got.Offset, string(got.Key), got.Value, got.Headers}, want) {
				t.Fatalf("record %d came back as offset %d, key %q, value %.20q", i, got.Offset, got.Key, got.Value)
			}
		case <-time.After(deadline):
			t.Fatalf("record %d did not arrive", i)
		}
	}
}

func TestCodecNone(t *testing.T)   { roundTrip(t, sarama.CompressionNone) }
func TestCodecGzip(t *testing.T)   { roundTrip(t, sarama.CompressionGZIP) }
func TestCodecSnappy(t *testing.T) { roundTrip(t, sarama.CompressionSnappy) }
func TestCodecLz4(t *testing.T)    { roundTrip(t, sarama.CompressionLZ4) }
func TestCodecZstd(t *testing.T)   { roundTrip(t, sarama.CompressionZSTD) }

// lookUpByTime writes ten records a second apart, calls between, and then finds each record by its time.
func lookUpByTime(t *testing.T, codec sarama.CompressionCodec, between func()) {
	start := time.Now().Add(-time.Minute)
	messages := make([]*sarama.ProducerMessage, 10)
	for i := range messages {
		messages[i] = &sarama.ProducerMessage{Value: sarama.StringEncoder("v"), Timestamp: start.Add(time.Duration(i) * time.Second)}
	}
	client, topic := produce(t, codec, messages)
	between()
	for i, message := range messages {
		if got := offsetAt(t, client, topic, message.Timestamp.UnixMilli()-500); got != int64(i) {
			t.Errorf("%v: the time of record %d gives offset %d", codec, i, got)
		}
	}
	if got := offsetAt(t, client, topic, time.Now().UnixMilli()); got != -1 {
		t.Errorf("%v: a time after the last record gives offset %d", codec, got)
	}
}

func TestLookupByTime(t *testing.T) {
	for _, codec := range []sarama.CompressionCodec{sarama.CompressionNone, sarama.CompressionLZ4} {
		lookUpByTime(t, codec, func() {})
	}
}

func broker(t *testing.T, command ...string) {
	t.Helper()
	if said, err := exec.Command(os.Getenv("BROKER"), command...).CombinedOutput(); err != nil {
		t.Fatalf("broker.sh %v: %v: %s", command, err, said)
	}
}

func TestLeaderStoppedLookupByTime(t *testing.T) {
	if os.Getenv("NODES") != "3" {
		t.Skip("needs three nodes")
	}
	t.Cleanup(func() { broker(t, "start", "main") })
	lookUpByTime(t, sarama.CompressionNone, func() { broker(t, "stop", "main", "leader") })
}
