import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { startBroker } from "waxwing-mq/testing";
import { after, clientOf, fill, settled, test, until } from "./support.mjs";

const broker = await startBroker();
after(broker.stop);

const hour = 3_600_000;

test("with ifMissing, a topic must be of the declared kind", async (t) => {
  const { topics } = clientOf(t, broker);
  for (const setting of ["queue", "compact"]) {
    for (const exists of [false, true]) {
      const name = `${setting}.${exists}`;
      await topics.create(name, { [setting]: exists });

      const other = topics.create(name, { [setting]: !exists, ifMissing: true });
      await assert.rejects(other, { code: "exists", outcome: "rejected", message: new RegExp(`${setting}=${exists}`) });
      assert.equal((await topics.create(name, { [setting]: exists, partitions: 3, ifMissing: true })).partitions, 1);
    }
  }
});

test("with ifMissing, a group must match its declaration", async (t) => {
  const { groups } = clientOf(t, broker);
  await groups.create("g", { topics: ["a.>", "b.*"], order: "key", filterHeaders: { kind: "paid", x: null } });

  for (const [declared, message] of [
    [{ topics: ["b.>"] }, /does not consume b\.>/],
    [{ topics: ["b.*", "c.*"] }, /does not consume c\.\*/],
    [{ topics: ["b.*"], order: "none" }, /order/],
    [{ topics: ["b.*"], filterHeaders: { kind: "paid", x: "" } }, /filter/],
    [{ topics: ["b.*"], filterHeaders: {} }, /filter/],
  ]) {
    await assert.rejects(groups.create("g", { ...declared, ifMissing: true }), { code: "exists", message });
  }

  const same = { topics: ["a.*.c"], order: "key", filterHeaders: { x: null, kind: "paid" } };
  assert.equal((await groups.create("g", { ...same, ackWait: 1000, ifMissing: true })).ackWait, 30_000);
});

test("a job that a stop interrupts does not expire", async (t) => {
  const client = clientOf(t, broker);
  const ttl = 2000;
  await fill(client, "brief", []);
  await client.publish("brief", "job", { ttl });

  const stop = new AbortController();
  await client.consume("brief", () => new Promise(() => stop.abort()), { signal: stop.signal, grace: 0 });
  await sleep(ttl);

  const consumer = await client.openConsumer("brief");
  const jobs = await consumer.fetch(1, { wait: 10_000 });
  assert.deepEqual(
    jobs.map((job) => job.attempt),
    [1],
  );
  await consumer.close();
});

test("handlers and fetched jobs have no time limit by default", async (t) => {
  const client = clientOf(t, broker);
  await fill(client, "handled", ["x"], { ackWait: 24 * hour });
  await fill(client, "fetched", ["x"], { ackWait: 24 * hour });

  let running;
  let finish;
  void client.consume("handled", (job) => {
    running = job;
    return new Promise((resolve) => {
      finish = resolve;
    });
  });
  const consumer = await client.openConsumer("fetched");
  const [fetched] = await consumer.fetch(1);
  await until("the handler runs", () => running);

  // The client checks its time limits four times a second.
  const now = performance.now.bind(performance);
  t.mock.method(performance, "now", () => now() + hour);
  await sleep(1000);
  assert.deepEqual([running.signal.reason, fetched.signal.reason], [undefined, undefined]);

  finish();
  await fetched.ack();
  await settled(client, "handled");
  await consumer.close();
});
