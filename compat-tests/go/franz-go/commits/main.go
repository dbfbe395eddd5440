// commits ADDRESS ID COUNT: commits transactions of one record each, for compat-tests/entries.
package main

import (
	"context"
	"log"
	"os"
	"strconv"

	"github.com/twmb/franz-go/pkg/kgo"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	count, err := strconv.Atoi(os.Args[3])
	check(err)
	client, err := kgo.NewClient(kgo.SeedBrokers(os.Args[1]), kgo.TransactionalID(os.Args[2]))
	check(err)
	for range count {
		check(client.BeginTransaction())
		check(client.ProduceSync(context.Background(), &kgo.Record{Topic: "entries", Value: []byte("value")}).FirstErr())
		check(client.EndTransaction(context.Background(), kgo.TryCommit))
	}
}
