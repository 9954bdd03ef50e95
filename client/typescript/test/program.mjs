// The program that the suite in test/clients drives. That package describes its lines.
import { createInterface } from "node:readline";
import { Client, Reject, Retry, WaxwingError } from "waxwing-mq";

const client = new Client(process.argv[2] ? { timeout: Number(process.argv[2]) } : {});
const stops = new Map();
const handlers = new Map();
let handled = 0;

const write = ({ id }, result) => console.log(JSON.stringify({ id, ...result }));
const decoded = (text) => (text === null ? null : Buffer.from(text, "base64"));
const encoded = (bytes) => (bytes === null ? null : bytes.toString("base64"));

function recordOf(command) {
  return {
    topic: command.name,
    key: decoded(command.key),
    body: decoded(command.body),
    headers: command.headers?.map((header) => [header.Name, decoded(header.Value)]),
    ttl: command.ttl,
    eventTime: command.event_time,
    partition: command.partition,
    expectOffset: command.expect_offset,
    idempotencyKey: command.idempotency_key,
  };
}

function received({ topic, partition, offset, publisher, origin, attempt, key, body, headers, eventTime }) {
  const record = {
    key: encoded(key),
    body: encoded(body),
    headers: headers.map(([name, value]) => ({ Name: name, Value: encoded(value) })),
    event_time: eventTime,
  };
  return { topic, partition, offset, publisher, origin, attempt, ...record };
}

async function handle(command, message) {
  const handler = ++handled;
  const end = await new Promise((resolve, reject) => {
    handlers.set(handler, resolve);
    message.signal.addEventListener("abort", () => reject(message.signal.reason));
    write(command, { ...received(message), handler });
  }).finally(() => handlers.delete(handler));
  if (end.op === "fail") throw new Error(end.reason);
  if (end.op === "retry") throw new Retry(end.reason, { delay: end.delay });
  if (end.op === "reject") throw new Reject(end.reason);
  if (end.op === "forward") await client.publish(end.name, decoded(end.body));
  return recordOf(end);
}

async function stream(command) {
  const { op, name, concurrency } = command;
  const stop = new AbortController();
  const { signal } = stop;
  stops.set(command.id, stop);
  const handler = (message) => handle(command, message);
  if (op === "consume") return client.consume(name, handler, { concurrency, signal });
  if (op === "respond") return (await client.respond(name, handler, { signal })).done();
  for await (const message of await client.subscribe(name, { from: "earliest", signal })) {
    write(command, received(message));
  }
}

async function call(command) {
  const { topic, body, ...options } = recordOf(command);
  switch (command.op) {
    case "connect":
      return { publisher: await client.connect() };
    case "publish":
      return client.publish(topic, body, options);
    case "send":
      return void client.publish(topic, body, options);
    case "atomic":
      return (await client.publishAtomic([recordOf(command)]))[0];
    case "schedule": {
      const { id, duplicate } = await client.schedule(topic, body, { ...options, delay: command.delay });
      return { offset: id, duplicate };
    }
    case "request":
      return received(await client.request(topic, body, options));
    default:
      return stream(command);
  }
}

async function run(command) {
  try {
    write(command, { ...(await call(command)), outcome: "ok" });
  } catch (error) {
    if (!(error instanceof WaxwingError)) throw error;
    write(command, { outcome: error.outcome ?? "rejected", code: error.code, error: error.message });
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  const command = JSON.parse(line);
  if (command.op === "stop") stops.get(command.id).abort();
  else if (["return", "fail", "retry", "reject", "forward"].includes(command.op)) handlers.get(command.id)?.(command);
  else void run(command);
}
await client.close();
