// The driver for KafkaJS. ../driver.go describes jobs, records and events.

const fs = require('node:fs')
const readline = require('node:readline')
const { CompressionTypes, Kafka } = require('kafkajs')

const job = JSON.parse(process.argv.at(-1))

// unlessDefaults returns options that differ from those of the library, if the job allows that.
const unlessDefaults = options => (job.Defaults ? {} : options)

const retry = { retries: 100000, maxRetryTime: 1000 }
const kafka = new Kafka({
  brokers: job.Brokers,
  ssl: { ca: fs.readFileSync(job.CA), cert: fs.readFileSync(job.Cert), key: fs.readFileSync(job.Key) },
  ...unlessDefaults({ connectionTimeout: 240000, retry: { retries: 20, maxRetryTime: 1000 } }),
})

const print = event => console.log(JSON.stringify(event))
const describe = error => `${error.type}: ${error.message}`
const printError = error => print({ Kind: 'failed', Error: describe(error) })
const decode = text => (text === null ? null : Buffer.from(text, 'base64'))
const encode = data => data?.toString('base64')

function message(line) {
  const r = JSON.parse(line)
  const headers = {}
  for (const h of r.Headers ?? []) (headers[h.Key] ??= []).push(decode(h.Value))
  return { key: decode(r.Key), value: decode(r.Value), timestamp: r.TimeMs, headers }
}

// KafkaJS does not retry this call. A broker closes a connection whose handshake takes too long on a busy machine.
async function subscribe(consumer, attemptsLeft = 10) {
  try {
    await consumer.subscribe({ topic: job.Topic, fromBeginning: true })
  } catch (error) {
    if (!error.name.startsWith('KafkaJSConnection') || attemptsLeft === 0) throw error
    await subscribe(consumer, attemptsLeft - 1)
  }
}

async function produce() {
  const producer = kafka.producer(unlessDefaults({ idempotent: job.Idempotent, retry }))
  const compression = job.Compression === 'gzip' ? CompressionTypes.GZIP : CompressionTypes.None
  await producer.connect()
  let number = 0
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const messages = [message(line)]
    const outcome = await producer
      .send({ topic: job.Topic, compression, messages })
      .then(([answer]) => ({ Offset: Number(answer.baseOffset) }), error => ({ Error: describe(error) }))
    print({ Kind: 'answer', Number: number++, ...outcome })
  }
  await producer.disconnect()
}

// KafkaJS reads only in a group.
async function read() {
  const consumer = kafka.consumer({
    groupId: job.Topic, ...unlessDefaults({ sessionTimeout: 6000, heartbeatInterval: 300, maxWaitTimeInMs: 500 }),
  })
  consumer.on(consumer.events.CRASH, event => printError(event.payload.error))
  await consumer.connect()
  await subscribe(consumer)
  await consumer.run({
    eachMessage: async ({ partition, message: m }) => print({
      Kind: 'read', Partition: partition, Offset: Number(m.offset), Key: encode(m.key), Value: encode(m.value),
      TimeMs: Number(m.timestamp),
      Headers: Object.entries(m.headers).flatMap(([Key, all]) => [all].flat().map(v => ({ Key, Value: encode(v) }))),
    }),
  })
}

async function transact() {
  const producer = kafka.producer({ transactionalId: job.Topic, transactionTimeout: 240000 })
  await producer.connect()
  let number = 0
  let open = null
  try {
    for await (const line of readline.createInterface({ input: process.stdin })) {
      const m = message(line)
      const key = String(m.key)
      open ??= await producer.transaction()
      let offset = 0
      if (key === 'commit' || key === 'abort') {
        const topics = [{ topic: job.Topic, partitions: [{ partition: 0, offset: String(number) }] }]
        await open.sendOffsets({ consumerGroupId: job.Topic, topics })
        await open[key]()
        open = null
      } else {
        offset = Number((await open.send({ topic: job.Topic, messages: [m] }))[0].baseOffset)
      }
      print({ Kind: 'answer', Number: number++, Offset: offset })
    }
    await open?.commit()
  } finally {
    await producer.disconnect()
  }
}

const actions = { produce, consume: read, join: read, transact }
actions[job.Action]().catch(printError)
