package main

import (
	"context"
	"fmt"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-kafka/v2/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
)

func watermillProduce() {
	config := kafka.PublisherConfig{Brokers: brokers, Marshaler: kafka.DefaultMarshaler{}}
	publisher := must(kafka.NewPublisher(config, watermill.NewStdLogger(false, false)))
	sendLines(func(value []byte) error {
		return publisher.Publish(topic, message.NewMessage(watermill.NewUUID(), value))
	})
}

func watermillConsume() {
	config := kafka.SubscriberConfig{Brokers: brokers, Unmarshaler: kafka.DefaultMarshaler{}, ConsumerGroup: topic}
	subscriber := must(kafka.NewSubscriber(config, watermill.NewStdLogger(false, false)))
	for received := range must(subscriber.Subscribe(context.Background(), topic)) {
		fmt.Println("got", string(received.Payload))
		received.Ack()
	}
}
