// commits.js ADDRESS ID COUNT: commits transactions of one record each.
const { Kafka } = require('kafkajs')

async function main([address, transactionalId, count]) {
  const producer = new Kafka({ brokers: [address] }).producer({ transactionalId })
  await producer.connect()
  for (let left = Number(count); left > 0; left--) {
    const transaction = await producer.transaction()
    await transaction.send({ topic: 'entries', messages: [{ value: 'value' }] })
    await transaction.commit()
  }
  await producer.disconnect()
}

main(process.argv.slice(2))
