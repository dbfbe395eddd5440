package main

import (
	"hash/crc32"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

var token = regexp.MustCompile(`[\[\]{}]|\w+=|[^\s\[\]{}]+`)

// builder fills a kmsg request from a case's text, such as `Topics=[{Topic=t-a Partitions=[0]}]`.
type builder struct {
	tokens  []string
	broker  *broker
	version int16
}

func (b *broker) build(key, version int16, text string) kmsg.Request {
	request := kmsg.RequestForKey(key)
	text = strings.ReplaceAll(text, "$", b.suffix())
	(&builder{token.FindAllString("{"+text+"}", -1), b, version}).fill(reflect.ValueOf(request).Elem())
	request.SetVersion(version)
	return request
}

func (b *builder) next() string {
	word := b.tokens[0]
	b.tokens = b.tokens[1:]
	return word
}

// skip consumes the next token if it is the given one.
func (b *builder) skip(word string) bool {
	return b.tokens[0] == word && b.next() == word
}

func (b *builder) fill(value reflect.Value) {
	switch {
	case b.skip("null"):
		value.SetZero()
	case value.Kind() == reflect.Pointer:
		value.Set(reflect.New(value.Type().Elem()))
		b.fill(value.Elem())
	case b.skip("{"):
		b.fillStruct(value)
	case b.skip("["):
		value.Set(reflect.MakeSlice(value.Type(), 0, 0))
		for !b.skip("]") {
			element := reflect.New(value.Type().Elem()).Elem()
			b.fill(element)
			value.Set(reflect.Append(value, element))
		}
	default:
		b.fillWord(value, strings.Trim(b.next(), `"`))
	}
}

func (b *builder) fillStruct(value reflect.Value) {
	value.Addr().Interface().(interface{ Default() }).Default()
	for !b.skip("}") {
		name := strings.TrimSuffix(b.next(), "=")
		field := value.FieldByName(name)
		if !field.IsValid() {
			die("%s has no field %s", value.Type(), name)
		}
		b.fill(field)
	}
	// Where the version decides between a topic's name and its id, a case gives only the name.
	name, id := value.FieldByName("Topic"), value.FieldByName("TopicID")
	if name.Kind() == reflect.String && id.IsValid() {
		b.fillWord(id, name.String())
	}
}

func (b *builder) fillWord(value reflect.Value, word string) {
	if remembered, ok := b.broker.remembered[word]; ok {
		word = remembered
	}
	if enum, ok := value.Addr().Interface().(interface{ UnmarshalText([]byte) error }); ok && word[0] >= 'A' {
		check(enum.UnmarshalText([]byte(word)))
		return
	}
	switch value.Kind() {
	case reflect.String:
		value.SetString(word)
	case reflect.Bool:
		value.SetBool(must(strconv.ParseBool(word)))
	case reflect.Float64:
		value.SetFloat(must(strconv.ParseFloat(word, 64)))
	case reflect.Array:
		value.Set(reflect.ValueOf(b.broker.topicID(word)))
	case reflect.Slice:
		value.SetBytes(b.bytes(word))
	default:
		value.SetInt(must(strconv.ParseInt(word, 10, 64)))
	}
}

func (b *builder) bytes(word string) []byte {
	const transactional = 0x10
	number := func(name string) int { return must(strconv.Atoi(b.broker.remembered[name])) }
	if name, ok := strings.CutPrefix(word, "@messages:"); ok {
		return messageSet(name, b.version)
	}
	switch word {
	case "@batch":
		return batch(kmsg.RecordBatch{ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1})
	case "@idempotent-batch":
		return batch(kmsg.RecordBatch{ProducerID: int64(number("@ProducerID"))})
	case "@transactional-batch":
		id, epoch := int64(number("@ProducerID")), int16(number("@ProducerEpoch"))
		return batch(kmsg.RecordBatch{Attributes: transactional, ProducerID: id, ProducerEpoch: epoch})
	case "@password":
		return saltedPassword
	}
	return []byte(word)
}

// batch completes and encodes a batch of one record.
func batch(header kmsg.RecordBatch) []byte {
	const afterLength, afterCRC = 12, 21
	record := kmsg.Record{Value: []byte("value")}
	record.Length = int32(len(record.AppendTo(nil)) - 1)
	header.Magic, header.NumRecords, header.Records = 2, 1, record.AppendTo(nil)
	header.FirstTimestamp = time.Now().UnixMilli()
	header.MaxTimestamp = header.FirstTimestamp
	encoded := header.AppendTo(nil)
	header.Length = int32(len(encoded) - afterLength)
	header.CRC = int32(crc32.Checksum(encoded[afterCRC:], crc32.MakeTable(crc32.Castagnoli)))
	return header.AppendTo(nil)
}
