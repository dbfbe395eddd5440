// franz-go consumers. ../fan_readers.py describes the arguments, the commands and the output.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	options := []kgo.Opt{kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelInfo, nil))}
	for _, setting := range os.Args[2:] {
		name, value, _ := strings.Cut(setting, "=")
		// The authority alone turns TLS on.
		if name != "security.protocol" {
			options = append(options, option(name, value))
		}
	}
	clients := make([]*kgo.Client, must(strconv.Atoi(os.Args[1])))
	for number := range clients {
		clients[number] = must(kgo.NewClient(options...))
		go read(number, clients[number])
	}
	fmt.Println("ready")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		for _, client := range clients {
			obey(client, strings.Fields(lines.Text()))
		}
	}
}

func option(name, value string) kgo.Opt {
	switch name {
	case "bootstrap.servers":
		return kgo.SeedBrokers(strings.Split(value, ",")...)
	case "client.rack":
		return kgo.Rack(value)
	case "client.software.name":
		return kgo.SoftwareNameAndVersion(value, "3.0.0")
	case "isolation.level":
		levels := map[string]kgo.IsolationLevel{"read_committed": kgo.ReadCommitted()}
		return kgo.FetchIsolationLevel(levels[value])
	case "max.partition.fetch.bytes":
		return kgo.FetchMaxPartitionBytes(int32(must(strconv.Atoi(value))))
	case "ssl.ca.location":
		authorities := x509.NewCertPool()
		authorities.AppendCertsFromPEM(must(os.ReadFile(value)))
		return kgo.DialTLSConfig(&tls.Config{RootCAs: authorities})
	}
	panic("no such setting: " + name)
}

func read(number int, client *kgo.Client) {
	for {
		fetches := client.PollFetches(context.Background())
		fetches.EachError(func(_ string, _ int32, err error) { fmt.Println("error", number, err) })
		fetches.EachRecord(func(it *kgo.Record) {
			fmt.Println("read", number, it.Topic, it.Partition, it.Offset, string(it.Key))
		})
	}
}

func obey(client *kgo.Client, words []string) {
	topic, partitions, starts := words[1], []int32{}, map[int32]kgo.Offset{}
	for _, word := range words[2:] {
		partition := int32(must(strconv.Atoi(word)))
		partitions, starts[partition] = append(partitions, partition), kgo.NewOffset().AtStart()
	}
	switch words[0] {
	case "add":
		client.AddConsumePartitions(map[string]map[int32]kgo.Offset{topic: starts})
	case "pause":
		client.PauseFetchPartitions(map[string][]int32{topic: partitions})
	case "resume":
		client.ResumeFetchPartitions(map[string][]int32{topic: partitions})
	default:
		log.Fatal("no such command: ", words[0])
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
