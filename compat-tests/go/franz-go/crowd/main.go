// crowd ADDRESS TOPIC NAME COUNT: opens a transaction in each of COUNT clients, and prints "open". At the end of its
// input it commits them all, and prints "committed" or the error for each.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func open(number int) *kgo.Client {
	id := os.Args[3] + strconv.Itoa(number)
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(os.Args[1], ",")...), kgo.TransactionalID(id))
	check(err)
	check(client.BeginTransaction())
	check(client.ProduceSync(context.Background(), &kgo.Record{Topic: os.Args[2]}).FirstErr())
	// A client asks its brokers and seeds in turn. Clients that have run for long are at any place in that order.
	for range number % 12 {
		_, err := client.Request(context.Background(), &kmsg.FindCoordinatorRequest{CoordinatorType: 1, CoordinatorKey: id})
		check(err)
	}
	return client
}

func main() {
	count, err := strconv.Atoi(os.Args[4])
	check(err)
	clients := make([]*kgo.Client, count)
	var all sync.WaitGroup
	for number := range clients {
		all.Go(func() { clients[number] = open(number) })
	}
	all.Wait()
	fmt.Println("open")
	_, err = io.ReadAll(os.Stdin)
	check(err)
	for _, client := range clients {
		all.Go(func() {
			if err := client.EndTransaction(context.Background(), kgo.TryCommit); err != nil {
				fmt.Println("failed:", err)
			} else {
				fmt.Println("committed")
			}
		})
	}
	all.Wait()
}
