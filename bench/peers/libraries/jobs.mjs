// Does the jobs with one library, and prints a line of JSON for each. ../library.go starts it, and explains them.
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { jetstream, jetstreamManager } from "@nats-io/jetstream";
import { startFastIngest } from "@nats-io/jetstream/internal";
import { connect } from "@nats-io/transport-node";
import { Client } from "../../../client/typescript/dist/index.js";

const task = JSON.parse(process.argv[2]);
const files = { certFile: task.Cert, keyFile: task.Key, caFile: task.CA };
const name = "peers"; // of the topic and the group, or of the stream, its subject and the consumer
const timeout = 120_000;
const window = 4096; // records that are in flight, and that NATS' library fetches at once

async function openWaxwing() {
  const client = new Client({ servers: [task.Server], ...files });
  await client.topics.create(name);
  return {
    publish: (body) => client.publish(name, body),
    createGroup: () => client.groups.create(name, { topics: [name] }),
    async consume() {
      const stop = new AbortController();
      await client.consume(name, (record) => check(record.body) && stop.abort(), { signal: stop.signal });
    },
    unsettled: async () => (await client.groups.describe(name)).lag.records,
    close: () => client.close(),
  };
}

async function openNats() {
  const tls = { ...files, handshakeFirst: true };
  const connection = await connect({ servers: task.Server, tls, noAsyncTraces: true, ignoreClusterUpdates: true });
  const [js, manager] = [jetstream(connection, { timeout }), await jetstreamManager(connection, { timeout })];
  return {
    publish: (body) => js.publish(name, body),
    async fast(bodies) {
      const options = { allowGaps: false, ackInterval: window / 2 };
      const batch = await startFastIngest(connection, name, bodies[0], options, timeout);
      for (const body of bodies.slice(1, -1)) await batch.add(name, body);
      assert.equal((await batch.last(name, bodies.at(-1))).count, bodies.length);
    },
    createGroup: () => manager.consumers.add(name, { durable_name: name, ack_policy: "explicit", max_ack_pending: -1 }),
    async consume() {
      const consumer = await js.consumers.get(name, name);
      const callback = (message) => {
        message.ack();
        if (check(message.data)) messages.stop();
      };
      const messages = await consumer.consume({ max_messages: window, callback });
      await messages.closed();
    },
    async unsettled() {
      const info = await manager.consumers.info(name, name);
      return info.num_pending + info.num_ack_pending;
    },
    close: () => connection.close(),
  };
}

const published = [];
let read = 0;

function make(count) {
  const all = randomBytes(count * task.Size);
  const bodies = Array.from({ length: count }, (_, i) => all.subarray(i * task.Size, (i + 1) * task.Size));
  for (const body of bodies) published.push(body);
  return bodies;
}

/** Returns whether this was the last record. */
function check(body) {
  if (!published[read++]?.equals(body)) {
    console.error(`record ${read} is not the one that was published`);
    process.exit(1); // A library would catch an exception.
  }
  return read === published.length;
}

async function publish(bodies, inFlight) {
  const ring = new Array(inFlight);
  for (const [i, body] of bodies.entries()) {
    await ring[i % inFlight];
    ring[i % inFlight] = library.publish(body);
  }
  await Promise.all(ring);
}

async function measure(Job, input, work) {
  const [began, before] = [performance.now(), process.cpuUsage()];
  await work(input);
  const [Seconds, { user, system }] = [(performance.now() - began) / 1000, process.cpuUsage(before)];
  console.log(JSON.stringify({ Job, Records: input.length, Seconds, CPU: (user + system) / 1e6 }));
}

const library = await { "waxwing-mq": openWaxwing, "nats.js": openNats }[task.Library]();
await publish(make(Math.floor(task.Records / 8)), window);
await measure("pipelined", make(task.Records), (bodies) => publish(bodies, window));
await measure("one at a time", make(task.Slow), (bodies) => publish(bodies, 1));
await library.createGroup();
await measure("group", published, async () => {
  await library.consume();
  while (await library.unsettled());
});
assert.equal(read, published.length);
if (library.fast) await measure("fast batch", make(task.Records), library.fast);
await library.close();
