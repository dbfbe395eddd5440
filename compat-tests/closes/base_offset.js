// base_offset.js ADDRESS: commits three records to `orders`, and prints the base offset that their send() returned.
const { Kafka, logLevel } = require('kafkajs')

async function main() {
  const kafka = new Kafka({ brokers: [process.argv[2]], logLevel: logLevel.NOTHING })
  const producer = kafka.producer({ transactionalId: 'three', idempotent: true, maxInFlightRequests: 1 })
  await producer.connect()
  const transaction = await producer.transaction()
  const sent = await transaction.send({ topic: 'orders', messages: ['a', 'b', 'c'].map(value => ({ value })) })
  await transaction.commit()
  await producer.disconnect()
  console.log(...sent.map(it => it.baseOffset))
}

main()
