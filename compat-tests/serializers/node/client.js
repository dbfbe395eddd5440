// Does the jobs of ../test_serializers.py: client.js LIBRARY SETTINGS. KafkaJS carries the records of both libraries.
const readline = require('node:readline');
const { Kafka, Partitioners, logLevel } = require('kafkajs');

const [library, settings] = [process.argv[2], JSON.parse(process.argv[3])];
const login = settings.user && { username: settings.user, password: settings.password };
const references = (job) => [{ name: job.reference, subject: job.reference, version: 1 }];

function confluent() {
  const sr = require('@confluentinc/schemaregistry');
  const protobuf = require('@bufbuild/protobuf');
  const { FileDescriptorSetSchema } = require('@bufbuild/protobuf/wkt');
  const basicAuthCredentials = login && { credentialsSource: 'USER_INFO', userInfo: `${login.username}:${login.password}` };
  const client = new sr.SchemaRegistryClient({ baseURLs: settings.urls, basicAuthCredentials, retriesWaitMs: 50 });
  return {
    async encode(job) {
      if (job.format === 'PROTOBUF') {
        const files = protobuf.fromBinary(FileDescriptorSetSchema, Buffer.from(job.descriptors, 'base64'));
        const order = protobuf.createFileRegistry(files).getMessage('shop.Order');
        const serializer = new sr.ProtobufSerializer(client, sr.SerdeType.VALUE, { autoRegisterSchemas: true });
        serializer.registry.add(order);
        return serializer.serialize(job.topic, protobuf.create(order, job.value));
      }
      await client.register(job.reference, { schemaType: job.format, schema: job.referenced });
      const schema = { schemaType: job.format, schema: job.schema, references: references(job) };
      const useSchemaId = await client.register(`${job.topic}-value`, schema);
      const Serializer = job.format === 'AVRO' ? sr.AvroSerializer : sr.JsonSerializer;
      return new Serializer(client, sr.SerdeType.VALUE, { useSchemaId, validate: true }).serialize(job.topic, job.value);
    },
    decode(job, bytes) {
      const Deserializer = { AVRO: sr.AvroDeserializer, JSON: sr.JsonDeserializer, PROTOBUF: sr.ProtobufDeserializer }[job.format];
      return new Deserializer(client, sr.SerdeType.VALUE, { validate: true }).deserialize(job.topic, bytes);
    },
  };
}

function kafkajs() {
  const { SchemaRegistry } = require('@kafkajs/confluent-schema-registry');
  const client = new SchemaRegistry({ host: settings.urls.at(-1), auth: login });
  return {
    async encode(job) {
      await client.register({ type: job.format, schema: job.referenced }, { subject: job.reference });
      const schema = { type: job.format, schema: job.schema, references: references(job) };
      const { id } = await client.register(schema, { subject: `${job.topic}-value` });
      return client.encode(id, job.value);
    },
    decode: (job, bytes) => client.decode(bytes),
  };
}

async function firstValues(kafka, { topic, count }) {
  const consumer = kafka.consumer({ groupId: `${library}-${topic}`, maxWaitTimeInMs: 50 });
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  const values = [];
  await new Promise((resolve, reject) => {
    consumer.run({ eachMessage: async ({ message }) => values.push(message.value) === count && resolve() }).catch(reject);
  });
  await consumer.disconnect();
  return values;
}

async function main() {
  const sasl = login && { mechanism: 'scram-sha-256', ...login };
  const kafka = new Kafka({ brokers: settings.brokers, sasl, logLevel: logLevel.NOTHING });
  const producer = kafka.producer({ idempotent: true, createPartitioner: Partitioners.DefaultPartitioner });
  // Reading has a cache of its own, so that it must ask the registry.
  const connect = { confluent, kafkajs }[library];
  const [writing, reading] = [connect(), connect()];
  await producer.connect();
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [job, values] = [JSON.parse(line), []];
    if (job.value) {
      await producer.send({ topic: job.topic, messages: [{ value: await writing.encode(job) }] });
    } else {
      for (const bytes of await firstValues(kafka, job)) values.push(await reading.decode(job, bytes));
    }
    console.log(JSON.stringify(values, (key, value) => (key === '$typeName' ? undefined : value)));
  }
  await producer.disconnect();
}

main();
