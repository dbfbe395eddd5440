// concurrent_reader.js ADDRESS TOPIC SECONDS: works for 20 ms on each record, in eight partitions at a time.
// It prints the records a second, from its assignment on.
const { randomUUID } = require('node:crypto')
const { setTimeout: sleep } = require('node:timers/promises')
const { Kafka, logLevel } = require('kafkajs')

async function main([address, topic, seconds]) {
  const consumer = new Kafka({ brokers: [address], logLevel: logLevel.NOTHING }).consumer({ groupId: randomUUID() })
  const joined = new Promise(resolve => consumer.on(consumer.events.GROUP_JOIN, resolve))
  let records = 0
  await consumer.connect()
  await consumer.subscribe({ topic, fromBeginning: true })
  await consumer.run({
    partitionsConsumedConcurrently: 8,
    eachMessage: async () => {
      await sleep(20)
      records++
    },
  })
  await joined
  await sleep(1000 * seconds)
  console.log(records / seconds)
  process.exit(0)
}

main(process.argv.slice(2))
