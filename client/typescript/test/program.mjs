// The program that the suite in test/clients drives. That package describes its lines.
import { createInterface } from "node:readline";
import { Client, Postpone, Reject, Retry, WaxwingError } from "waxwing-mq";

const client = new Client(process.argv[2] ? { timeout: Number(process.argv[2]) } : {});
const handlerEnds = ["return", "fail", "retry", "reject", "postpone", "forward", "hang"];
const stops = new Map();
const handlers = new Map();
const consumers = new Map();
const fetched = new Map();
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
  if (end.op === "hang") await new Promise(() => {});
  if (end.op === "fail") throw new Error(end.reason);
  if (end.op === "retry") throw new Retry(end.reason, { delay: end.delay });
  if (end.op === "reject") throw new Reject(end.reason);
  if (end.op === "postpone") throw new Postpone(end.delay);
  if (end.op === "forward") await client.publish(end.name, decoded(end.body));
  return recordOf(end);
}

async function stream(command) {
  const { op, name, concurrency } = command;
  const stop = new AbortController();
  const { signal } = stop;
  stops.set(command.id, stop);
  const handler = (message) => handle(command, message);
  if (op === "consume")
    return client.consume(name, handler, { concurrency, signal, handlerTimeout: command.time_limit });
  if (op === "respond") return (await client.respond(name, handler, { signal })).done();
  for await (const message of await client.subscribe(name, { from: "earliest", signal })) {
    write(command, received(message));
  }
}

async function fetchJobs({ name, number, delay }) {
  if (!consumers.has(name)) consumers.set(name, await client.openConsumer(name));

  const items = [];
  for (const job of await consumers.get(name).fetch(number, { wait: delay })) {
    const handler = ++handled;
    fetched.set(handler, job);
    items.push({ ...received(job), handler });
  }
  return { items };
}

function settle({ number, action, reason, delay }) {
  const job = fetched.get(number);
  if (action === "retry") return job.retry(reason, { delay });
  if (action === "reject") return job.reject(reason);
  if (action === "postpone") return job.postpone(delay);
  if (action === "release") return job.release();
  return job.ack();
}

async function listed(iterable, convert = (item) => item) {
  const items = [];
  for await (const item of iterable) items.push(convert(item));
  return items;
}

async function manage({ op, name, number }) {
  const { topics, groups } = client;
  const chosenDead = async () => (await listed(groups.listDead(name))).filter((dead) => dead.offset === number);
  const deadItem = ({ body, offset, attempts, reason }) => ({ body: encoded(body), offset, attempt: attempts, reason });

  switch (op) {
    case "state":
      return { connected: client.state === "connected" };
    case "health": {
      const { ok, reason } = await client.health();
      return ok ? {} : { outcome: "rejected", error: reason };
    }
    case "list_scheduled":
      return { items: await listed(client.listScheduled(), ({ id, topic }) => ({ offset: id, topic })) };
    case "list_dead":
      return { items: await listed(groups.listDead(name), deadItem) };
    case "replay_dead":
      return { count: await groups.replayDead(name, await chosenDead()) };
    case "purge_dead":
      return { count: await groups.purgeDead(name, await chosenDead()) };
    case "list_topics":
      return { names: await listed(topics.list(name), (topic) => topic.name) };
    case "list_groups":
      return { names: await listed(groups.list(), (group) => group.name) };
  }

  const changes = {
    cancel_scheduled: () => client.cancelScheduled(number),
    alter_topic: () => topics.alter(name, { maxAge: number }),
    purge_topic: () => topics.purge(name),
    delete_topic: () => topics.delete(name),
    alter_group: () => groups.alter(name, { maxDeliver: number }),
    pause_group: () => groups.pause(name),
    resume_group: () => groups.resume(name),
    delete_group: () => groups.delete(name),
  };
  await changes[op]();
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
    case "subscribe":
    case "consume":
    case "respond":
      return stream(command);
    case "fetch":
      return fetchJobs(command);
    case "settle":
      return settle(command);
    default:
      return manage(command);
  }
}

async function run(command) {
  try {
    write(command, { outcome: "ok", ...(await call(command)) });
  } catch (error) {
    if (!(error instanceof WaxwingError)) throw error;
    write(command, { outcome: error.outcome ?? "rejected", code: error.code, error: error.message });
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  const command = JSON.parse(line);
  if (command.op === "stop") stops.get(command.id).abort();
  else if (handlerEnds.includes(command.op)) handlers.get(command.id)?.(command);
  else void run(command);
}
await client.close();
