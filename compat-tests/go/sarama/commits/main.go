// commits ADDRESS ID COUNT: commits transactions of one record each, for compat-tests/entries.
package main

import (
	"log"
	"os"
	"strconv"

	"github.com/IBM/sarama"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	count, err := strconv.Atoi(os.Args[3])
	check(err)
	// sarama refuses a synchronous transactional producer without these settings.
	config := sarama.NewConfig()
	config.Producer.Transaction.ID = os.Args[2]
	config.Producer.Idempotent = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Return.Successes = true
	config.Net.MaxOpenRequests = 1
	producer, err := sarama.NewSyncProducer([]string{os.Args[1]}, config)
	check(err)
	for range count {
		check(producer.BeginTxn())
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: "entries", Value: sarama.StringEncoder("value")})
		check(err)
		check(producer.CommitTxn())
	}
}
