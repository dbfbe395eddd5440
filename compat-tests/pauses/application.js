// application.js BOOTSTRAP NAME FORM: does what application.py does, with KafkaJS.
//
// In the form `connected`, the plain producer and the consumer connect before the application prints `loaded`, so that
// only send() and run() come after its start.
const { text } = require('node:stream/consumers')
const { setTimeout: sleep } = require('node:timers/promises')
const { Kafka, Partitioners, logLevel } = require('kafkajs')

const PARTITIONS = 3
const INTERVAL_MS = 50
const [bootstrap, name, form] = process.argv.slice(2)
const { COMPAT_SASL_USER: username, COMPAT_SASL_PASSWORD: password } = process.env

const kafka = new Kafka({
  brokers: bootstrap.split(','),
  sasl: username && { mechanism: 'plain', username, password },
  logLevel: logLevel.WARN,
  logCreator: () => ({ log }) => console.error(JSON.stringify(log)),
})
// Naming the default keeps a warning out of the log.
const createPartitioner = Partitioners.DefaultPartitioner

const report = (...words) => console.log(`${Date.now()} ${words.join(' ').replaceAll('\n', ' ')}`)
const record = (number, place) => ({ partition: place % PARTITIONS, value: `${number}` })

async function connectedProducer() {
  const producer = kafka.producer({ createPartitioner })
  await producer.connect()
  return producer
}

async function plain(producer) {
  for (let number = 0; ; number++, await sleep(INTERVAL_MS)) {
    await producer.send({ topic: `${name}-plain`, messages: [record(number, number)] }).then(
      () => report('plain 0', number),
      error => report('failed plain', error),
    )
  }
}

async function transactional() {
  let producer = null
  for (let number = 0; ; number++, await sleep(INTERVAL_MS)) {
    try {
      if (!producer) {
        producer = kafka.producer({ createPartitioner, transactionalId: name, idempotent: true, maxInFlightRequests: 1 })
        await producer.connect()
      }
      const transaction = await producer.transaction()
      const messages = [record(number, number), record(number, number + 1)]
      await transaction.send({ topic: `${name}-transactional`, messages })
      await transaction.commit()
      report('transactional 0', number)
    } catch (error) {
      report('failed transactional', error)
      producer.disconnect().catch(error => console.error(error))
      producer = null
    }
  }
}

async function subscribedConsumer() {
  const consumer = kafka.consumer({ groupId: name })
  consumer.on(consumer.events.CRASH, ({ payload }) => report(payload.restart ? 'failed' : 'died', 'consumer', payload.error))
  await consumer.connect()
  await consumer.subscribe({ topics: ['feed'], fromBeginning: true })
  return consumer
}

const consume = consumer =>
  consumer.run({ eachMessage: async ({ partition, message }) => report('consumer', partition, message.value) })

async function main() {
  const [producer, consumer] = form === 'connected' ? await Promise.all([connectedProducer(), subscribedConsumer()]) : []
  report('loaded')
  await text(process.stdin)
  report('started')
  Promise.resolve(producer ?? connectedProducer()).then(plain).catch(error => report('died plain', error))
  Promise.resolve(consumer ?? subscribedConsumer()).then(consume).catch(error => report('died consumer', error))
  await transactional()
}

main()
