// pauses BOOTSTRAP NAME FORM: does what compat-tests/pauses/application.py does, with sarama.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/IBM/sarama"
)

const (
	partitions = 3
	interval   = 50 * time.Millisecond
)

func report(words ...any) {
	line := fmt.Sprintln(append([]any{time.Now().UnixMilli()}, words...)...)
	fmt.Println(strings.Join(strings.Fields(line), " "))
}

func settings() *sarama.Config {
	config := sarama.NewConfig()
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Producer.Return.Successes = true
	config.Consumer.Return.Errors = true
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	if user := os.Getenv("COMPAT_SASL_USER"); user != "" {
		sasl := &config.Net.SASL
		sasl.Enable, sasl.User, sasl.Password = true, user, os.Getenv("COMPAT_SASL_PASSWORD")
	}
	return config
}

func record(topic string, number, place int) *sarama.ProducerMessage {
	value := sarama.StringEncoder(strconv.Itoa(number))
	return &sarama.ProducerMessage{Topic: topic, Partition: int32(place % partitions), Value: value}
}

func plain(brokers []string, name string) {
	producer, err := sarama.NewSyncProducer(brokers, settings())
	if err != nil {
		report("died plain", err)
		return
	}
	for number := 0; ; number++ {
		if _, _, err := producer.SendMessage(record(name+"-plain", number, number)); err != nil {
			report("failed plain", err)
		} else {
			report("plain 0", number)
		}
		time.Sleep(interval)
	}
}

func transaction(producer sarama.SyncProducer, topic string, number int) error {
	if err := producer.BeginTxn(); err != nil {
		return err
	}
	records := []*sarama.ProducerMessage{record(topic, number, number), record(topic, number, number+1)}
	if err := producer.SendMessages(records); err != nil {
		return err
	}
	return producer.CommitTxn()
}

func transactional(brokers []string, name string) {
	// sarama refuses a transactional producer without these settings.
	config := settings()
	config.Producer.Transaction.ID = name
	config.Producer.Idempotent = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Net.MaxOpenRequests = 1
	var producer sarama.SyncProducer
	for number := 0; ; number++ {
		var err error
		if producer == nil {
			producer, err = sarama.NewSyncProducer(brokers, config)
		}
		if err == nil {
			if err = transaction(producer, name+"-transactional", number); err != nil {
				producer.Close()
			}
		}
		if err != nil {
			report("failed transactional", err)
			producer = nil
		} else {
			report("transactional 0", number)
		}
		time.Sleep(interval)
	}
}

type reader struct{}

func (reader) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (reader) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (reader) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for read := range claim.Messages() {
		report("consumer", read.Partition, string(read.Value))
		session.MarkMessage(read, "")
	}
	return nil
}

func consume(brokers []string, name string) error {
	group, err := sarama.NewConsumerGroup(brokers, name, settings())
	if err != nil {
		return err
	}
	go func() {
		for err := range group.Errors() {
			report("failed consumer", err)
		}
	}()
	// Consume returns at the end of each session, and its documentation asks for this loop.
	for ; !errors.Is(err, sarama.ErrClosedConsumerGroup); time.Sleep(interval) {
		if err = group.Consume(context.Background(), []string{"feed"}, reader{}); err != nil {
			report("failed consumer", err)
		}
	}
	return err
}

func main() {
	sarama.Logger = log.New(os.Stderr, "", log.Ltime|log.Lmicroseconds)
	brokers, name := strings.Split(os.Args[1], ","), os.Args[2]
	report("loaded")
	io.Copy(io.Discard, os.Stdin)
	report("started")
	go plain(brokers, name)
	go func() { report("died consumer", consume(brokers, name)) }()
	transactional(brokers, name)
}
