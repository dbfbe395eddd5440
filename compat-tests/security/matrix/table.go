package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

type cell struct {
	testCase, principal string
	version             int16
}

// table holds answers. In a file, versions and principals with equal answers share a line.
type table map[cell]string

func (t table) String() string {
	cells := slices.SortedFunc(maps.Keys(t), func(a, b cell) int {
		return cmp.Or(cmp.Compare(a.testCase, b.testCase), cmp.Compare(a.principal, b.principal), int(a.version-b.version))
	})
	type row struct{ testCase, versions, answer string }
	var rows []row
	principals := map[row][]string{}
	for i := 0; i < len(cells); i++ {
		first, last := cells[i], cells[i]
		for t[cell{first.testCase, first.principal, last.version + 1}] == t[first] {
			last.version++
			i++
		}
		r := row{first.testCase, fmt.Sprintf("v%d", first.version), t[first]}
		if last != first {
			r.versions += fmt.Sprintf("-%d", last.version)
		}
		if principals[r] == nil {
			rows = append(rows, r)
		}
		principals[r] = append(principals[r], first.principal)
	}
	var text strings.Builder
	for i, r := range rows {
		if i == 0 || rows[i-1].testCase != r.testCase {
			fmt.Fprintf(&text, "case %s\n", r.testCase)
		}
		fmt.Fprintf(&text, "  %s %s => %s\n", r.versions, strings.Join(principals[r], " "), r.answer)
	}
	return text.String()
}

// recording is the content of kafka.txt or differences.txt.
type recording struct {
	answers table
	reasons map[cell]string
	served  map[int16]span
}

func readRecording(path string) recording {
	r := recording{table{}, map[cell]string{}, map[int16]span{}}
	var name, reason string
	for _, line := range lines(path) {
		switch verb, rest, _ := strings.Cut(line, " "); verb {
		case "serves":
			api, versions, _ := strings.Cut(rest, " ")
			r.served[apiKey(api)] = parseSpan(versions)
		case "reason":
			reason = rest
		case "case":
			name = rest
		default:
			labels, answer, _ := strings.Cut(rest, " => ")
			for versions := parseSpan(verb); versions.first <= versions.last; versions.first++ {
				for _, label := range strings.Fields(labels) {
					at := cell{name, label, versions.first}
					r.answers[at], r.reasons[at] = answer, reason
				}
			}
		}
	}
	return r
}

func (r recording) String() string {
	var text strings.Builder
	text.WriteString("# Apache Kafka's answers. Written by the stage acls-on-kafka; do not edit.\n")
	for _, key := range slices.Sorted(maps.Keys(r.served)) {
		fmt.Fprintf(&text, "serves %s v%d-%d\n", kmsg.NameForKey(key), r.served[key].first, r.served[key].last)
	}
	return text.String() + r.answers.String()
}
