// steady ADDRESS NAME FILE: does what compat-tests/standby/steady.py does. It commits no offsets, because franz-go sends
// those only for the member of a group.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const open = 10 * time.Millisecond

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func transaction(client *kgo.Client, number int) error {
	check(client.BeginTransaction())
	for partition := range 2 {
		record := &kgo.Record{Partition: int32(partition), Value: []byte(strconv.Itoa(2*number + partition))}
		if err := client.ProduceSync(context.Background(), record).FirstErr(); err != nil {
			return err
		}
		time.Sleep(open)
	}
	return client.EndTransaction(context.Background(), kgo.TryCommit)
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func main() {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
		kgo.TransactionalID(os.Args[2]),
		kgo.DefaultProduceTopic(os.Args[2]),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
	)
	check(err)
	for number := 0; !exists(os.Args[3]); {
		began := time.Now().UnixMilli()
		if err := transaction(client, number); err != nil {
			fmt.Println("aborted", number, err)
			check(client.EndTransaction(context.Background(), kgo.TryAbort))
			continue
		}
		fmt.Println("committed", number, began, time.Now().UnixMilli())
		number++
	}
}
