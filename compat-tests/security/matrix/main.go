// Command matrix sends every API at every version as principals with and without rights, and compares the answers
// with Apache Kafka's. test_matrix.py starts the broker and calls it.
package main

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const oldKafka = "kafka-3.9"

func main() {
	plain := flag.String("plain", "", "the plaintext listener, where User:ANONYMOUS is a superuser")
	sasl := flag.String("sasl", "", "the SASL_PLAINTEXT listener")
	target := flag.String("target", "katomic", "katomic, kafka or kafka-3.9")
	write := flag.Bool("write", false, "record the answers in TARGET.txt")
	flag.Parse()

	b, cases := connect(*plain, *sasl), readCases("cases/*.txt")
	served := b.served()
	if *target == oldKafka {
		served = oldVersions
		cases = slices.DeleteFunc(cases, func(c *testCase) bool {
			return !isOld(c.key, max(c.versions.first, served[c.key].first))
		})
	}
	if *write {
		answers := runAll(b, cases, served, *target)
		check(os.WriteFile(*target+".txt", []byte(recording{answers: answers, served: served}.String()), 0o644))
		fmt.Printf("matrix: recorded %d answers of %d cases\n", len(answers), len(cases))
		return
	}
	kafka, listed := readRecording("kafka.txt"), recording{}
	maps.Copy(kafka.answers, readRecording(oldKafka+".txt").answers)
	if *target == "katomic" {
		listed = readRecording("differences.txt")
		requireCases(cases, served)
	}
	answers := runAll(b, cases, served, *target)
	if failed := compare(answers, kafka.answers, listed); failed > 0 {
		die("FAIL %d of %d answers", failed, len(answers))
	}
	fmt.Printf("matrix: PASS %d APIs, %d cases, %d answers, of which %d are listed differences\n",
		len(served), len(cases), len(answers), len(listed.answers))
}

func requireCases(cases []*testCase, served map[int16]span) {
	for key, versions := range served {
		for version := versions.first; version <= versions.last; version++ {
			covers := func(c *testCase) bool { return c.key == key && c.versions.has(version) && len(c.principals) > 0 }
			if !slices.ContainsFunc(cases, covers) || version > kmsg.RequestForKey(key).MaxVersion() {
				die("%s (key %d) has no case at version %d", kmsg.NameForKey(key), key, version)
			}
		}
	}
}

func runAll(b *broker, cases []*testCase, served map[int16]span, target string) table {
	fixtures := &testCase{}
	for _, line := range lines("fixtures.txt") {
		if target != oldKafka || !strings.Contains(line, "ConsumerGroupHeartbeat") {
			fixtures.add(line)
		}
	}
	b.run(fixtures, 0, principal{label: superuser})
	b.createUsers(cases)
	answers := table{}
	for _, c := range cases {
		versions, ok := served[c.key]
		if !ok || len(c.principals) == 0 {
			die("%s: the API is not served, or the case has no principal", c.name)
		}
		last := min(versions.last, c.versions.last, kmsg.RequestForKey(c.key).MaxVersion())
		for version := max(versions.first, c.versions.first); version <= last; version++ {
			// Kafka 4 advertises Produce from version 0 on, but does not serve that.
			if target == "kafka" && isOld(c.key, version) {
				continue
			}
			for _, p := range c.principals {
				answers[cell{c.name, p.label, version}] = b.run(c, version, p)
			}
		}
	}
	return answers
}

// compare prints the answers that are neither Kafka's nor listed, and the listed ones that do not occur.
func compare(answers, kafka table, listed recording) int {
	expected, got, stale := table{}, table{}, table{}
	for at, answer := range answers {
		if answer != kafka[at] && (answer != listed.answers[at] || listed.reasons[at] == "" || kafka[at] == "") {
			got[at], expected[at] = answer, kafka[at]
			if kafka[at] == "" {
				expected[at] = "not recorded"
			}
		}
	}
	for at, answer := range listed.answers {
		if answers[at] == "" || answers[at] == kafka[at] {
			stale[at] = answer
		}
	}
	if len(got) > 0 {
		fmt.Printf("== Kafka answers\n%s== but the broker answered\n%s", expected, got)
	}
	if len(stale) > 0 {
		fmt.Printf("== listed in differences.txt, but no longer different\n%s", stale)
	}
	return len(got) + len(stale)
}

func die(format string, arguments ...any) {
	fmt.Fprintf(os.Stderr, "matrix: "+format+"\n", arguments...)
	os.Exit(1)
}

func check(err error) {
	if err != nil {
		die("%v", err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
