// Command old-clients drives Go clients that do not negotiate their request versions. test_old_clients.py runs it.
//
// usage: old-clients CLIENT admin|produce|consume|formats BROKERS TOPIC
//
// A producer sends each line of its input until it is acknowledged. A consumer's group has the topic's name.
package main

import (
	"bufio"
	"fmt"
	"log"
	"os"
	"strings"
	"time"
)

var (
	brokers []string
	topic   string
)

func main() {
	brokers, topic = strings.Split(os.Args[3], ","), os.Args[4]
	map[string]func(){
		"sarama admin": saramaAdmin, "sarama produce": saramaProduce, "sarama consume": saramaConsume,
		"sarama formats": saramaFormats, "watermill produce": watermillProduce, "watermill consume": watermillConsume,
		"kafka-go admin": kafkaGoAdmin, "kafka-go produce": kafkaGoProduce, "kafka-go consume": kafkaGoConsume,
	}[os.Args[1]+" "+os.Args[2]]()
}

func sendLines(send func(value []byte) error) {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		for failed(send([]byte(lines.Text()))) {
		}
		fmt.Println("sent", lines.Text())
	}
}

// failed logs an error, and waits before the caller tries again.
func failed(err error) bool {
	if err != nil {
		log.Print(err)
		time.Sleep(500 * time.Millisecond)
	}
	return err != nil
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
