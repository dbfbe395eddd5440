package main

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"hash/crc32"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// oldVersions are those that Katomic serves and Kafka 4 does not. Their answers come from Kafka 3.9.
var oldVersions = map[int16]span{
	apiKey("Produce"): {0, 2}, apiKey("ListOffsets"): {0, 0}, apiKey("OffsetCommit"): {1, 1},
	apiKey("CreateTopics"): {0, 1}, apiKey("DeleteTopics"): {0, 0}, apiKey("OffsetForLeaderEpoch"): {0, 1},
	apiKey("DescribeAcls"): {0, 0}, apiKey("CreateAcls"): {0, 0}, apiKey("DeleteAcls"): {0, 0},
	apiKey("DescribeConfigs"): {0, 0}, apiKey("DescribeLogDirs"): {0, 0},
}

func isOld(key, version int16) bool {
	versions, ok := oldVersions[key]
	return ok && versions.has(version)
}

// messageSet returns the message set that a case names, in the format of this version of Produce.
func messageSet(name string, version int16) []byte {
	const gzipped, zstd, logAppendTime = 1, 4, 8
	format := int8(version / 2)
	plain := message(format, 0, []byte("value"))
	damaged := append(slices.Clone(plain[:len(plain)-1]), '?')
	wrap := func(inner []byte) []byte { return message(format, gzipped, compress(inner)) }
	set, ok := map[string][]byte{
		"plain":           slices.Concat(plain, plain),
		"gzip":            wrap(slices.Concat(plain, plain)),
		"mixed":           slices.Concat(plain, wrap(plain)),
		"other-format":    message(1-format, 0, []byte("value")),
		"empty":           {},
		"damaged":         slices.Concat(plain, damaged),
		"damaged-inside":  wrap(damaged),
		"truncated":       slices.Concat(plain, plain[:20]),
		"nested":          wrap(wrap(plain)),
		"other-inside":    wrap(message(1-format, 0, []byte("value"))),
		"empty-inside":    wrap(nil),
		"not-gzip":        message(format, gzipped, []byte("value")),
		"zstd":            message(format, zstd, []byte("value")),
		"log-append-time": message(format, logAppendTime, []byte("value")),
		"large":           message(format, 0, make([]byte, 2<<20)),
	}[name]
	if !ok {
		die("no such message set: %s", name)
	}
	return set
}

func message(format, attributes int8, value []byte) []byte {
	encoded := (&kmsg.MessageV0{Attributes: attributes, Value: value}).AppendTo(nil)
	if format == 1 {
		now := time.Now().UnixMilli()
		encoded = (&kmsg.MessageV1{Magic: 1, Attributes: attributes, Timestamp: now, Value: value}).AppendTo(nil)
	}
	binary.BigEndian.PutUint32(encoded[8:], uint32(len(encoded)-12))
	binary.BigEndian.PutUint32(encoded[12:], crc32.ChecksumIEEE(encoded[16:]))
	return encoded
}

func compress(plain []byte) []byte {
	var out bytes.Buffer
	writer := gzip.NewWriter(&out)
	must(writer.Write(plain))
	check(writer.Close())
	return out.Bytes()
}
