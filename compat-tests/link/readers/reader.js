// reader.js ADDRESSES TOPIC OFFSET: the reader of ../reading.py for kafkajs, which needs a group.
const { Kafka } = require('kafkajs');

async function main(bootstrap, topic, offset) {
  const consumer = new Kafka({ brokers: bootstrap.split(',') }).consumer({ groupId: `reader-${process.pid}` });
  await consumer.subscribe({ topic, fromBeginning: true });
  const running = consumer.run({ autoCommit: false, eachMessage: async ({ message }) => console.log(message.offset) });
  consumer.seek({ topic, partition: 0, offset });
  await running;
}

main(...process.argv.slice(2));
