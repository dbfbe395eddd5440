// Subscribes to every topic with KafkaJS, and prints the topics of its first assignment.
const { Kafka, logLevel } = require("kafkajs");

/** @param {string} bootstrap */
async function main(bootstrap) {
  const consumer = new Kafka({ brokers: [bootstrap], logLevel: logLevel.NOTHING }).consumer({ groupId: "kafkajs" });
  consumer.on(consumer.events.GROUP_JOIN, ({ payload }) => {
    console.log(Object.keys(payload.memberAssignment).join(" "));
    process.exit(0);
  });
  await consumer.connect();
  await consumer.subscribe({ topics: [/^.*/] });
  await consumer.run({ eachMessage: async () => {} });
}

main(process.argv[2]);
