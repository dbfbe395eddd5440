// reader ADDRESSES TOPIC OFFSET: the reader of compat-tests/link/reading.py for kafka-go.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"

	"github.com/segmentio/kafka-go"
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
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: brokers, Topic: topic, IsolationLevel: kafka.ReadCommitted})
	check(reader.SetOffset(offset))
	for {
		record, err := reader.ReadMessage(context.Background())
		check(err)
		fmt.Println(record.Offset)
	}
}
