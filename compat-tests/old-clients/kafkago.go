package main

import (
	"context"
	"fmt"

	"github.com/segmentio/kafka-go"
)

func kafkaGoAdmin() {
	ctx, conn := context.Background(), must(kafka.Dial("tcp", brokers[0]))
	settings := []kafka.ConfigEntry{{ConfigName: "retention.ms", ConfigValue: "3600000"}}
	check(conn.CreateTopics(kafka.TopicConfig{Topic: topic, NumPartitions: 2, ReplicationFactor: 1, ConfigEntries: settings}))
	request := kafka.DescribeConfigsRequest{Resources: []kafka.DescribeConfigRequestResource{
		{ResourceType: kafka.ResourceTypeTopic, ResourceName: topic, ConfigNames: []string{"retention.ms"}},
	}}
	described := must((&kafka.Client{Addr: kafka.TCP(brokers...)}).DescribeConfigs(ctx, &request))
	fmt.Println(len(must(conn.ReadPartitions(topic))), described.Resources[0].ConfigEntries[0].ConfigValue)
	check(conn.DeleteTopics(topic))
}

func kafkaGoProduce() {
	// Unlike a Writer literal, this waits for acknowledgements by default.
	writer := kafka.NewWriter(kafka.WriterConfig{Brokers: brokers, Topic: topic})
	sendLines(func(value []byte) error {
		return writer.WriteMessages(context.Background(), kafka.Message{Value: value})
	})
}

func kafkaGoConsume() {
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: brokers, Topic: topic, GroupID: topic})
	for ctx := context.Background(); ; {
		if message, err := reader.FetchMessage(ctx); !failed(err) {
			fmt.Println("got", string(message.Value))
			for failed(reader.CommitMessages(ctx, message)) {
			}
		}
	}
}
