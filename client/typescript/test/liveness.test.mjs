import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { startBroker } from "waxwing-mq/testing";
import { after, clientOf, proxyOf, range, test, until } from "./support.mjs";

const broker = await startBroker();
after(broker.stop);

test("a client leaves a silent node within 10 s, however much it has sent", async (t) => {
  const proxy = await proxyOf(t, broker.options.servers[0]);
  const client = clientOf(t, broker, proxy.options);
  await client.publish("frozen", "before", { idempotencyKey: "before" });

  proxy.stall();
  const sizes = [4 << 20, ...range(100).map(() => 32 << 10)];
  const acks = Promise.all(sizes.map((n, i) => client.publish("frozen", randomBytes(n), { idempotencyKey: `${i}` })));

  // The client counts ticks of 250 ms, so these slow down with it on a loaded machine.
  let ticks = 0;
  const ticker = setInterval(() => ticks++, 250);
  t.after(() => clearInterval(ticker));
  await until("the client gives up the connection", () => client.warnings.length > 0);
  const seconds = ticks / 4;

  await acks;
  assert.ok(seconds <= 10, `it took ${seconds} s`);
});

test("a client keeps a link on which one record takes longer than a ping may", async (t) => {
  const proxy = await proxyOf(t, broker.options.servers[0], { uploadBytesPerSecond: 100_000 });
  const client = clientOf(t, broker, { ...proxy.options, timeout: 45_000 });

  await client.publish("slow", randomBytes(1_200_000));
  assert.deepEqual(client.warnings, []);
});
