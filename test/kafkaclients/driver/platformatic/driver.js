// The driver for @platformatic/kafka. It has only the actions produce and join.
// ../driver.go describes jobs and events.

import { readFileSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { Consumer, Producer } from '@platformatic/kafka'

const job = JSON.parse(process.argv.at(-1))

const print = event => console.log(JSON.stringify(event))
const describe = error => [error.message, ...(error.errors ?? []).map(describe)].join(' ')
const printError = error => print({ Kind: 'failed', Error: describe(error) })

const connection = {
  clientId: 'driver',
  bootstrapBrokers: job.Brokers,
  tls: { ca: readFileSync(job.CA), cert: readFileSync(job.Cert), key: readFileSync(job.Key) },
  ...(job.Defaults ? {} : { connectTimeout: 240000 }),
}

// It sends only the key and the value of a record.
async function produce() {
  const producer = new Producer(connection)
  let number = 0
  for await (const line of createInterface({ input: process.stdin })) {
    const { Key, Value } = JSON.parse(line)
    const messages = [{ topic: job.Topic, key: Buffer.from(Key, 'base64'), value: Buffer.from(Value, 'base64') }]
    const outcome = await producer
      .send({ messages })
      .then(({ offsets }) => ({ Offset: Number(offsets[0].offset) }), error => ({ Error: describe(error) }))
    print({ Kind: 'answer', Number: number++, ...outcome })
  }
  await producer.close()
}

async function join() {
  const consumer = new Consumer({ ...connection, groupId: job.Topic })
  const start = {
    ...(job.DefaultReset ? {} : { mode: 'committed' }),
    ...(job.Defaults ? { fallbackMode: 'earliest' } : {}),
  }

  const stream = await consumer.consume({ topics: [job.Topic], ...start })
  stream.on('autocommit', error => error && printError(error))
  stream.on('error', error => {
    printError(error)
    process.exit(1)
  })
  stream.on('data', m => print({
    Kind: 'read', Partition: m.partition, Offset: Number(m.offset), Value: m.value?.toString('base64'),
  }))

  // The member leaves its group at the end of its input.
  await process.stdin.toArray()
  await consumer.close(true)
}

const actions = { produce, join }
actions[job.Action]().catch(printError).finally(() => process.exit())
