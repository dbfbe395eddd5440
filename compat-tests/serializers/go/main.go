// Does the jobs of ../test_serializers.py with franz-go. Its package sr has the registry's client and the framing, but no codecs.
package main

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"os"

	"github.com/hamba/avro/v2"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

type job struct {
	Format                               sr.SchemaType
	Topic, Schema, Reference, Referenced string
	Value                                *order
	Count                                int
}

type order struct {
	ID       int `json:"id" avro:"id"`
	Customer struct {
		Name string `json:"name" avro:"name"`
	} `json:"customer" avro:"customer"`
	Note string `json:"note,omitempty" avro:"note"`
}

type client struct {
	kafka    *kgo.Client
	registry *sr.Client
}

var ctx = context.Background()

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// serde builds the codec of an id from what the registry serves.
func (c client) serde(id int) *sr.Serde {
	serialized := sr.WithParams(ctx, sr.Format("serialized"))
	schema := must(c.registry.SchemaByID(serialized, id))
	reference := schema.References[0]
	referenced := must(c.registry.SchemaByVersion(serialized, reference.Subject, reference.Version)).Schema
	serde := sr.NewSerde()
	switch schema.Type {
	case sr.TypeAvro:
		names := &avro.SchemaCache{}
		must(avro.ParseWithCache(referenced.Schema, "", names))
		parsed := must(avro.ParseWithCache(schema.Schema, "", names))
		serde.Register(id, order{},
			sr.EncodeFn(func(value any) ([]byte, error) { return avro.Marshal(parsed, value) }),
			sr.DecodeFn(func(bytes []byte, value any) error { return avro.Unmarshal(parsed, bytes, value) }))
	case sr.TypeJSON:
		serde.Register(id, order{}, sr.EncodeFn(json.Marshal), sr.DecodeFn(json.Unmarshal))
	case sr.TypeProtobuf:
		set := &descriptorpb.FileDescriptorSet{}
		for name, text := range map[string]string{reference.Name: referenced.Schema, "order.proto": schema.Schema} {
			file := &descriptorpb.FileDescriptorProto{}
			check(proto.Unmarshal(must(base64.StdEncoding.DecodeString(text)), file))
			file.Name = &name
			set.File = append(set.File, file)
		}
		message := dynamicpb.NewMessage(must(must(protodesc.NewFiles(set)).FindFileByPath("order.proto")).Messages().Get(0))
		serde.Register(id, order{}, sr.Index(0),
			sr.EncodeFn(func(value any) ([]byte, error) {
				check(protojson.Unmarshal(must(json.Marshal(value)), message))
				return proto.Marshal(message)
			}),
			sr.DecodeFn(func(bytes []byte, value any) error {
				check(proto.Unmarshal(bytes, message))
				return json.Unmarshal(must(protojson.Marshal(message)), value)
			}))
	}
	return serde
}

func (c client) write(j job) {
	referenced := must(c.registry.CreateSchema(ctx, j.Reference, sr.Schema{Schema: j.Referenced, Type: j.Format}))
	references := []sr.SchemaReference{{Name: j.Reference, Subject: j.Reference, Version: referenced.Version}}
	schema := sr.Schema{Schema: j.Schema, Type: j.Format, References: references}
	id := must(c.registry.CreateSchema(ctx, j.Topic+"-value", schema)).ID
	check(c.kafka.ProduceSync(ctx, &kgo.Record{Topic: j.Topic, Value: c.serde(id).MustEncode(*j.Value)}).FirstErr())
}

func (c client) read(j job, options []kgo.Opt) (values []order) {
	consumer := must(kgo.NewClient(append(options, kgo.ConsumeTopics(j.Topic))...))
	defer consumer.Close()
	for len(values) < j.Count {
		fetches := consumer.PollFetches(ctx)
		check(fetches.Err())
		for _, record := range fetches.Records() {
			id, _, err := new(sr.ConfluentHeader).DecodeID(record.Value)
			check(err)
			var value order
			check(c.serde(id).Decode(record.Value, &value))
			values = append(values, value)
		}
	}
	return values
}

func main() {
	var settings struct {
		Brokers, URLs  []string
		User, Password string
	}
	check(json.Unmarshal([]byte(os.Args[1]), &settings))
	kafka := []kgo.Opt{kgo.SeedBrokers(settings.Brokers...)}
	registry := []sr.ClientOpt{sr.URLs(settings.URLs...)}
	if settings.User != "" {
		kafka = append(kafka, kgo.SASL(scram.Auth{User: settings.User, Pass: settings.Password}.AsSha256Mechanism()))
		registry = append(registry, sr.BasicAuth(settings.User, settings.Password))
	}
	c := client{must(kgo.NewClient(kafka...)), must(sr.NewClient(registry...))}
	for jobs := json.NewDecoder(os.Stdin); jobs.More(); {
		var j job
		var values []order
		check(jobs.Decode(&j))
		if j.Value != nil {
			c.write(j)
		} else {
			values = c.read(j, kafka)
		}
		check(json.NewEncoder(os.Stdout).Encode(values))
	}
}
