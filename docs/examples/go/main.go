// Writes an invoice and a shipment for each order, exactly once: a transaction has the outputs and the offsets.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

const attempts = 5

func main() {
	log.SetFlags(0)
	for {
		work()
	}
}

// work returns only if the transactional id has expired while the worker was idle. The client cannot recover from that.
func work() {
	ctx := context.Background()
	name := cmp.Or(os.Getenv("WORKER_NAME"), "shipping-1") // Unique to each instance, and the same after its restart.
	session, err := kgo.NewGroupTransactSession(
		kgo.SeedBrokers(strings.Split(cmp.Or(os.Getenv("KATOMIC_BOOTSTRAP"), "127.0.0.1:9092"), ",")...),
		kgo.TransactionalID(name),
		kgo.InstanceID(name),
		kgo.ConsumerGroup("shipping"),
		kgo.Balancers(kgo.RangeBalancer()), // As in the other clients, so that they can share the group.
		kgo.ConsumeTopics("orders"),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.AllowAutoTopicCreation(),
		kgo.ProducerBatchMaxBytes(100_000_000), // Only a topic's own limit refuses an output.
		kgo.KeepRetryableFetchErrors(),         // Otherwise nothing reports a missing topic.
		kgo.RequestRetries(1000),               // The client repeats a call after a retriable error.
		kgo.RetryTimeout(5*time.Minute),
		kgo.AlwaysRetryEOF(), // Otherwise a crash of the leader can look like a missing login, which is fatal.
		// By default, the client waits for minutes for a leader that has fallen silent.
		kgo.RequestTimeoutOverhead(2*time.Second),
		kgo.ProduceRequestTimeout(3*time.Second),
		kgo.MetadataMinAge(500*time.Millisecond),
		kgo.MetadataMaxAge(5*time.Second),
		kgo.Dialer(dial),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelWarn, nil)),
	)
	exitOn(err)
	defer session.Close()
	// Fences an earlier instance of this name, and ends its transaction.
	_, _, err = session.Client().ProducerID(ctx)
	exitOn(err)

	for failures, orders := 0, 100; failures < attempts; {
		batch := session.PollRecords(ctx, orders)
		batch.EachError(checkRead)
		if batch.NumRecords() == 0 {
			continue
		}
		exitOn(session.Begin())
		var outputs []*kgo.Record
		for _, order := range batch.Records() {
			outputs = append(outputs,
				&kgo.Record{Topic: "invoices", Key: order.Key, Value: append([]byte("invoice for "), order.Value...)},
				&kgo.Record{Topic: "shipments", Key: order.Key, Value: append([]byte("parcel for "), order.Value...)})
		}
		// Check every result, so that no offset is committed without its outputs.
		var refused error
		for _, result := range session.ProduceSync(ctx, outputs...) {
			if refused = result.Err; refused != nil {
				first := batch.Records()[0]
				log.Printf("aborting: %s: %v; the batch begins at offset %d of partition %d",
					result.Record.Topic, refused, first.Offset, first.Partition)
				break
			}
		}
		if errors.Is(refused, kerr.InvalidProducerIDMapping) {
			return
		}
		// End also aborts after a rebalance or an abortable error, and rewinds after any abort. Its errors are fatal.
		committed, err := session.End(ctx, kgo.TransactionEndTry(refused == nil))
		exitOn(err)
		if committed {
			log.Printf("committed %d orders", batch.NumRecords())
			failures = 0
			continue
		}
		if errors.Is(refused, kerr.MessageTooLarge) && batch.NumRecords() > 1 {
			orders = batch.NumRecords() / 2 // The client joins the outputs into batches, and never divides one.
			continue
		}
		if refused == nil {
			log.Print("aborting: the group has rebalanced, or the broker has aborted the transaction")
		}
		failures++
		time.Sleep(time.Duration(failures) * 200 * time.Millisecond)
	}
	log.Fatalf("stopped: %d transactions in a row were aborted", attempts)
}

// dial reports a failed connection as a closed one, which the client retries. Without this, the client can give up at
// once while no node runs. For TLS, use a tls.Dialer here.
func dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, network, address)
	if failed, ok := errors.AsType[*net.OpError](err); ok && ctx.Err() == nil {
		failed.Err = fmt.Errorf("%v (%w)", failed.Err, net.ErrClosed)
	}
	return conn, err
}

// checkRead exits unless the client can recover from the error.
func checkRead(topic string, _ int32, err error) {
	for _, fatal := range []error{kerr.TopicAuthorizationFailed, kerr.GroupAuthorizationFailed, kerr.FencedInstanceID} {
		if errors.Is(err, fatal) {
			exitOn(err)
		}
	}
	log.Printf("cannot read %s: %v", topic, err)
}

func exitOn(err error) {
	if err != nil {
		log.Fatalf("stopped: %v", err)
	}
}
