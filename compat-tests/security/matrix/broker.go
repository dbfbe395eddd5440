package main

import (
	"cmp"
	"crypto/md5"
	"errors"
	"fmt"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

var errorCode = regexp.MustCompile(`E-?\d+`)

// broker runs cases against one node.
type broker struct {
	plainAddress, saslAddress string
	admin                     *conn
	// User names by their principal's identity.
	users map[string]string
	// Open connections by user name. The superuser's is under "".
	conns      map[string]*conn
	topicIDs   map[string][16]byte
	topicNames map[[16]byte]string
	// Fields of earlier responses, such as "@ProducerID".
	remembered    map[string]string
	cell, settled int
}

func connect(plainAddress, saslAddress string) *broker {
	return &broker{
		plainAddress: plainAddress, saslAddress: saslAddress, admin: dial(plainAddress),
		users: map[string]string{}, conns: map[string]*conn{}, remembered: map[string]string{},
		topicIDs: map[string][16]byte{}, topicNames: map[[16]byte]string{},
	}
}

// suffix replaces `$`, so that each cell of the matrix has resources of its own.
func (b *broker) suffix() string { return fmt.Sprintf("-n%05d", b.cell) }

func (b *broker) served() map[int16]span {
	served := map[int16]span{}
	for _, api := range b.admin.ask(kmsg.NewPtrApiVersionsRequest()).(*kmsg.ApiVersionsResponse).ApiKeys {
		served[api.ApiKey] = span{api.MinVersion, api.MaxVersion}
	}
	return served
}

// topicID returns the id of a topic that a `prepare` step created, and a made-up id for any other name.
func (b *broker) topicID(name string) [16]byte {
	id := cmp.Or(b.topicIDs[name], md5.Sum([]byte(name)))
	b.topicNames[id] = name
	return id
}

func (b *broker) remember(response kmsg.Response) {
	for _, name := range []string{"ProducerID", "ProducerEpoch", "MemberID", "MemberEpoch", "Generation", "SessionID"} {
		if field := reflect.Indirect(reflect.ValueOf(response).Elem().FieldByName(name)); field.IsValid() {
			b.remembered["@"+name] = fmt.Sprint(field.Interface())
		}
	}
}

// prepare sends a request as the superuser until it succeeds. Kafka loads its coordinators on first use.
func (b *broker) prepare(request kmsg.Request) {
	for deadline := time.Now().Add(20 * time.Second); ; time.Sleep(20 * time.Millisecond) {
		response := b.admin.ask(request)
		answer := renderer{}.structure(reflect.ValueOf(response).Elem())
		if !errorCode.MatchString(answer) {
			b.remember(response)
			if created, ok := response.(*kmsg.CreateTopicsResponse); ok {
				for _, topic := range created.Topics {
					b.topicIDs[topic.Topic], b.topicNames[topic.TopicID] = topic.TopicID, topic.Topic
				}
			}
			return
		}
		if time.Now().After(deadline) {
			die("preparing with %s: %s", kmsg.NameForKey(request.Key()), answer)
		}
	}
}

// settle waits until earlier metadata changes have taken effect. It changes a setting and waits to see it, twice:
// Kafka shows a change before it has applied all of the same batch.
func (b *broker) settle() {
	const resource = "ResourceType=Topic ResourceName=t-settle"
	for range 2 {
		b.settled++
		value := strconv.Itoa(1_000_000_000 + b.settled)
		change := "Resources=[{" + resource + " Configs=[{Name=retention.ms Value=" + value + "}]}]"
		b.prepare(b.build(int16(kmsg.IncrementalAlterConfigs), 1, change))
		describe := b.build(int16(kmsg.DescribeConfigs), 1, "Resources=[{"+resource+" ConfigNames=[retention.ms]}]")
		for deadline := time.Now().Add(20 * time.Second); ; time.Sleep(2 * time.Millisecond) {
			configs := b.admin.ask(describe).(*kmsg.DescribeConfigsResponse).Resources[0].Configs
			if len(configs) == 1 && *configs[0].Value == value {
				break
			}
			if time.Now().After(deadline) {
				die("a changed setting did not become visible")
			}
		}
	}
}

// createUsers creates a SCRAM user for each distinct set of rights.
func (b *broker) createUsers(cases []*testCase) {
	users, acls := kmsg.NewPtrAlterUserSCRAMCredentialsRequest(), &kmsg.CreateACLsRequest{Version: 1}
	for _, c := range cases {
		for _, p := range c.principals {
			if b.users[p.identity()] != "" {
				continue
			}
			name := userPrefix + strconv.Itoa(len(b.users))
			b.users[p.identity()] = name
			users.Upsertions = append(users.Upsertions, kmsg.AlterUserSCRAMCredentialsRequestUpsertion{
				Name: name, Mechanism: 1, Iterations: iterations, Salt: salt, SaltedPassword: saltedPassword,
			})
			for _, right := range p.rights {
				acls.Creations = append(acls.Creations, aclFor(name, right))
			}
		}
	}
	b.prepare(users)
	b.prepare(acls)
	b.settle()
}

// connection returns the principal's connection. The caller hands it back with release.
func (b *broker) connection(p principal) (c *conn, release func(reusable bool)) {
	user := b.users[p.identity()]
	switch p.label {
	case superuser:
		user = ""
	case plaintext:
		c = dial(b.plainAddress)
	case stranger:
		c = dial(b.saslAddress)
	}
	if c != nil {
		return c, func(bool) { c.Close() }
	}
	if b.conns[user] == nil && user == "" {
		b.conns[user] = dial(b.plainAddress)
	} else if b.conns[user] == nil {
		b.conns[user] = login(b.saslAddress, user)
	}
	return b.conns[user], func(reusable bool) {
		if !reusable {
			b.conns[user].Close()
			delete(b.conns, user)
		}
	}
}

// run returns the answers of one cell: a case, at one version, as one principal.
func (b *broker) run(c *testCase, version int16, p principal) string {
	b.cell++
	client, release := b.connection(p)
	seesAll := p.label == superuser || slices.Contains(p.rights, everything[0])
	var answers []string
	for _, s := range c.steps {
		switch s.verb {
		case "settle":
			b.settle()
		case "wait":
			time.Sleep(must(time.ParseDuration(s.text)))
		case "unrecorded":
			b.remember(client.ask(b.build(c.key, version, s.text)))
		case "prepare":
			b.prepare(b.build(s.key, s.version, s.text))
		case "check":
			answers = append(answers, b.answer(b.admin, b.build(s.key, s.version, s.text), true))
		case "do":
			answers = append(answers, b.answer(client, b.build(s.key, s.version, s.text), seesAll))
		case "send":
			answers = append(answers, b.answer(client, b.build(c.key, version, s.text), seesAll))
		}
	}
	isLogin := c.key == int16(kmsg.SASLHandshake) || c.key == int16(kmsg.SASLAuthenticate)
	release(!isLogin && !slices.Contains(answers, "closed") && !slices.Contains(answers, "timeout"))
	return strings.ReplaceAll(strings.Join(answers, " ; "), b.suffix(), "$")
}

func (b *broker) answer(c *conn, request kmsg.Request, seesAll bool) string {
	body, err := c.call(request)
	response := request.ResponseKind()
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return "timeout"
	case err != nil:
		return "closed"
	case body == nil:
		return "open"
	case response.ReadFrom(body) != nil:
		return "undecodable"
	}
	b.remember(response)
	r := renderer{b.topicNames, string(request.AppendTo(nil)), seesAll}
	return cmp.Or(r.structure(reflect.ValueOf(response).Elem()), "ok")
}
