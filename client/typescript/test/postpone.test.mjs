import assert from "node:assert/strict";
import { Postpone } from "waxwing-mq";
import { startBroker } from "waxwing-mq/testing";
import { after, clientOf, fill, settled, test } from "./support.mjs";

const broker = await startBroker();
after(broker.stop);

test("a handler postpones its last attempt, and later records of the key wait", async (t) => {
  const client = clientOf(t, broker);
  await fill(client, "limited", [], { maxDeliver: 1, order: "key" });
  for (const body of ["first", "second"]) await client.publish("limited", body, { key: "k" });

  const seen = [];
  const handler = (job) => {
    seen.push(`${job.text()} ${job.attempt} ${job.postponed}`);
    if (seen.length < 3) throw new Postpone(20.5);
  };
  void client.consume("limited", handler, { concurrency: 2 });
  await settled(client, "limited");

  assert.deepEqual([seen, client.warnings], [["first 1 0", "first 1 1", "first 1 2", "second 1 0"], []]);
});

test("a fetched job is postponed by hand", async (t) => {
  const client = clientOf(t, broker);
  await fill(client, "hand", ["x"], { maxDeliver: 1 });
  const consumer = await client.openConsumer("hand");
  const [job] = await consumer.fetch(1, { wait: Infinity });

  await assert.rejects(job.postpone("soon"), { code: "invalid" });
  await job.postpone(3_600_000);

  const [waiting] = (await client.groups.describe("hand")).retries.list;
  assert.deepEqual([waiting.postponed, Math.round((waiting.due - job.timestamp) / 3_600_000)], [true, 1]);
});
