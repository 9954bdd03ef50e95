import assert from "node:assert/strict";
import { startBroker } from "waxwing-mq/testing";
import { after, clientOf, test, until } from "./support.mjs";

const broker = await startBroker();
after(broker.stop);

test("a full queue holds up only its own records", async (t) => {
  const client = clientOf(t, broker, { bufferBytes: 2000 });
  await client.topics.create("full", { queue: true, maxRecords: 1 });
  await client.publish("full", "first");

  // This record fills the buffer. It stops counting for other topics once the broker has refused it.
  let stored = false;
  const waiting = client.publish("full", "x".repeat(3000)).finally(() => {
    stored = true;
  });
  await until("another topic has room", () =>
    client.publish("other", "passes").catch((error) => assert.equal(error.code, "buffer_full")),
  );
  assert.equal(stored, false);

  await client.topics.alter("full", { maxRecords: 2 });
  assert.equal((await waiting).offset, 1);
});

test("a publish to a full queue ends at its deadline, and names the cause", async (t) => {
  const client = clientOf(t, broker);
  await client.topics.create("stuck", { queue: true, maxRecords: 1 });
  await client.publish("stuck", "first");
  await assert.rejects(client.publish("stuck", "second", { timeout: 3000 }), /queue stuck is full/);
});

test("the second client of a worker fills a queue to twice its limit", async (t) => {
  const client = clientOf(t, broker, { worker: true });
  await client.topics.create("own", { queue: true, maxRecords: 2 });
  await client.groups.create("own", { topics: ["own"] });
  for (const body of ["a", "b", "c", "d"]) await client.publish("own", body);
  await assert.rejects(client.publish("own", "e"), /twice its limit/);
});
