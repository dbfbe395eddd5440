// Workers of a share group, for the tests and the benchmark in compat-tests/jobs.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"io"
	"log"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	brokers = flag.String("brokers", "", "Kafka addresses")
	proxies = flag.String("http", "", "HTTP addresses")
	group   = flag.String("group", "workers", "the share group")
	topic   = flag.String("topic", "jobs", "the topic with the jobs")
	workers = flag.Int("workers", 1, "members of the group")
	ctx     = context.Background()
	web     = &http.Client{Timeout: 3 * time.Second, Transport: &http.Transport{MaxIdleConnsPerHost: 64}}
)

type object = map[string]any

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func connect(options ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(strings.Split(*brokers, ",")...))...)
	must(err)
	return client
}

// ask repeats a request at any node until the answer is final.
func ask(method, path string, body []byte) (int, []byte) {
	for nodes := strings.Split(*proxies, ","); ; time.Sleep(200 * time.Millisecond) {
		request, err := http.NewRequest(method, "http://"+nodes[rand.IntN(len(nodes))]+path, bytes.NewReader(body))
		must(err)
		request.Header.Set("Content-Type", "application/json")
		response, err := web.Do(request)
		if err != nil {
			continue
		}
		answer, err := io.ReadAll(response.Body)
		response.Body.Close()
		if err == nil && response.StatusCode < 500 && response.StatusCode != http.StatusRequestTimeout {
			return response.StatusCode, answer
		}
	}
}

func readEpoch() string {
	var answer struct{ Epoch string }
	if _, body := ask("GET", "/v1/queues/"+*group, nil); json.Unmarshal(body, &answer) != nil || answer.Epoch == "" {
		log.Fatalf("no epoch: %s", body)
	}
	return answer.Epoch
}

// settle stores a job's outputs. It returns false if the job was settled already.
func settle(epoch string, job *kgo.Record, outputs ...object) bool {
	ack := object{"group": *group, "epoch": epoch, "topic": job.Topic, "partition": job.Partition, "offset": job.Offset}
	body, err := json.Marshal(object{"records": outputs, "acks": []object{ack}})
	must(err)
	status, answer := ask("POST", "/v1/atomic", body)
	if status != http.StatusOK && !bytes.Contains(answer, []byte("CONDITION_FAILED")) {
		log.Fatalf("offset %d: %s", job.Offset, answer)
	}
	return status == http.StatusOK
}

func main() {
	flag.Parse()
	role := map[string]func(){"feed": feed, "work": work, "measure": measure, "careless": careless}[flag.Arg(0)]
	if role == nil {
		log.Fatal("the last argument must be feed, work, measure or careless")
	}
	role()
}
