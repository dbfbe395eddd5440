package main

import (
	"context"
	"fmt"

	"github.com/Shopify/sarama"
)

func saramaAdmin() {
	admin := must(sarama.NewClusterAdmin(brokers, sarama.NewConfig()))
	hour := "3600000"
	settings := map[string]*string{"retention.ms": &hour}
	check(admin.CreateTopic(topic, &sarama.TopicDetail{NumPartitions: 2, ReplicationFactor: 1, ConfigEntries: settings}, false))
	detail := must(admin.ListTopics())[topic]
	fmt.Println(detail.NumPartitions, *detail.ConfigEntries["retention.ms"])
	check(admin.DeleteTopic(topic))
}

func saramaProduce() {
	producer := must(sarama.NewSyncProducer(brokers, nil))
	sendLines(func(value []byte) error {
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: topic, Value: sarama.ByteEncoder(value)})
		return err
	})
}

// saramaFormats writes both old formats with each codec that sarama allows, and prints the end offset after each.
func saramaFormats() {
	for _, version := range []sarama.KafkaVersion{sarama.V0_8_2_0, sarama.V0_10_0_0} {
		for codec := sarama.CompressionNone; codec <= sarama.CompressionLZ4; codec++ {
			if codec == sarama.CompressionLZ4 && version == sarama.V0_8_2_0 {
				continue
			}
			config := sarama.NewConfig()
			config.Version, config.Producer.Compression, config.Producer.Return.Successes = version, codec, true
			client, value := must(sarama.NewClient(brokers, config)), sarama.StringEncoder(codec.String())
			messages := []*sarama.ProducerMessage{{Topic: topic, Value: value}, {Topic: topic, Value: value}}
			check(must(sarama.NewSyncProducerFromClient(client)).SendMessages(messages))
			fmt.Println(must(client.GetOffset(topic, 0, sarama.OffsetNewest)))
		}
	}
}

func saramaConsume() {
	group := must(sarama.NewConsumerGroup(brokers, topic, sarama.NewConfig()))
	for {
		failed(group.Consume(context.Background(), []string{topic}, printer{}))
	}
}

type printer struct{}

func (printer) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (printer) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (printer) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		fmt.Println("got", string(message.Value))
		session.MarkMessage(message, "")
	}
	return nil
}
