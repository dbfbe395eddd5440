package main

import (
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// testCase is a paragraph of a file in cases/. README.md describes the format.
type testCase struct {
	name       string
	key        int16
	versions   span
	principals []principal
	steps      []step
}

type step struct {
	verb         string
	key, version int16
	text         string
}

// span is a range of versions, with both ends.
type span struct{ first, last int16 }

// parseSpan reads `v3`, `v3-7` or `v3-`.
func parseSpan(text string) span {
	number := func(text string) int16 { return int16(must(strconv.Atoi(text))) }
	first, last, isRange := strings.Cut(strings.TrimPrefix(text, "v"), "-")
	switch {
	case !isRange:
		return span{number(first), number(first)}
	case last == "":
		return span{number(first), math.MaxInt16}
	}
	return span{number(first), number(last)}
}

func (s span) has(version int16) bool { return s.first <= version && version <= s.last }

func apiKey(name string) int16 {
	for key := range int16(kmsg.MaxKey + 1) {
		if strings.EqualFold(kmsg.NameForKey(key), name) {
			return key
		}
	}
	die("no such API: %s", name)
	return 0
}

// lines returns a file's lines without comments and indentation. A line that ends in `\` continues on the next.
func lines(path string) []string {
	var kept []string
	for line := range strings.Lines(strings.ReplaceAll(string(must(os.ReadFile(path))), "\\\n", " ")) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			kept = append(kept, line)
		}
	}
	return kept
}

func readCases(pattern string) []*testCase {
	var cases []*testCase
	names := map[string]bool{}
	for _, path := range must(filepath.Glob(pattern)) {
		for _, line := range lines(path) {
			words := strings.Fields(line)
			if words[0] != "case" {
				cases[len(cases)-1].add(line)
				continue
			}
			next := &testCase{name: words[1] + " " + words[2], key: apiKey(words[1]), versions: parseSpan("v0-")}
			if len(words) > 3 {
				next.versions = parseSpan(words[3])
			}
			if names[next.name] {
				die("two cases are named %s", next.name)
			}
			names[next.name] = true
			cases = append(cases, next)
		}
	}
	return cases
}

func (c *testCase) add(line string) {
	words := strings.Fields(line)
	verb, words := words[0], words[1:]
	switch verb {
	case "needs":
		c.principals = append(c.principals, principalsFor(words)...)
	case "also":
		c.principals = append(c.principals, principal{words[0], words[1:]})
	case "as":
		for _, label := range words {
			c.principals = append(c.principals, principal{label: label})
		}
	default:
		c.steps = append(c.steps, parseStep(verb, words))
	}
}

func parseStep(verb string, words []string) step {
	switch verb {
	case "send", "unrecorded", "settle", "wait":
		return step{verb: verb, text: strings.Join(words, " ")}
	case "prepare", "do", "check":
		return step{verb, apiKey(words[0]), parseSpan(words[1]).first, strings.Join(words[2:], " ")}
	}
	die("no such step: %s", verb)
	return step{}
}
