// reader ADDRESSES TOPIC OFFSET: the reader of compat-tests/link/reading.py for sarama.
package main

import (
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"

	"github.com/IBM/sarama"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	brokers, topic := strings.Split(os.Args[1], ","), os.Args[2]
	offset, err := strconv.ParseInt(os.Args[3], 10, 64)
	check(err)
	config := sarama.NewConfig()
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	consumer, err := sarama.NewConsumer(brokers, config)
	check(err)
	partition, err := consumer.ConsumePartition(topic, 0, offset)
	check(err)
	for record := range partition.Messages() {
		fmt.Println(record.Offset)
	}
}
