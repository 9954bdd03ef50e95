import assert from "node:assert/strict";
import crypto from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import https from "node:https";
import { json } from "node:stream/consumers";
import { WaxwingError } from "waxwing-mq";
import { startBroker } from "waxwing-mq/testing";
import { hashKey } from "../dist/record.js";
import { after, cli, clientOf, node, program, proxyOf, range, readAll, root, test, texts, until } from "./support.mjs";

const broker = await startBroker();
after(broker.stop);

test("keys go to the partitions of the shared vectors", () => {
  const vectors = JSON.parse(readFileSync(`${root}/../../protocol/topic/testdata/partition.json`));
  assert.ok(vectors.length > 0);
  for (const { key_hex, partition_of } of vectors) {
    for (const [n, want] of Object.entries(partition_of)) assert.equal(hashKey(Buffer.from(key_hex, "hex")) % n, want);
  }
});

test("empty, null, binary and large values come back as they were", async (t) => {
  const client = clientOf(t, broker);
  const values = [null, Buffer.alloc(0), Buffer.from([0, 0xff, 0xc1]), Buffer.from("Zürich 🐦")];
  const records = values.map((v) => ({ key: v, body: v, headers: ["a", "a", ""].map((name) => [name, v]) }));
  records.push({ key: null, body: crypto.randomBytes(3 << 20), headers: [] });
  await Promise.all(
    records.map(({ body, ...r }) => client.publish("values", body, { ...r, ttl: 2 ** 40, eventTime: -1 })),
  );
  const got = await readAll(client, "values");
  assert.deepEqual(
    got.map(({ key, body, headers }) => ({ key, body, headers })),
    records,
  );
  assert.deepEqual([got[0].ttl, got[0].eventTime, got[0].publisher], [2 ** 40, -1, await client.connect()]);
  assert.throws(() => got[2].text());
});

test("pipelined records keep their order, and each ack names its record", async (t) => {
  const client = clientOf(t, broker);
  await client.topics.create("many.a", { partitions: 7 });
  const publish = (i) => client.publish(i % 3 ? "many.a" : "many.b", i.padEnd(200), { key: `${i % 50}` });
  const acks = await Promise.all(range(12_000).map(publish));
  const got = await readAll(client, "many.*");
  const last = {};
  assert.equal(got.length, acks.length);
  for (const m of got) {
    const i = Number(m.text());
    assert.deepEqual([m.topic, m.partition, m.offset], [acks[i].topic, acks[i].partition, acks[i].offset]);
    assert.ok(i > (last[m.topic + m.key] ?? -1));
    last[m.topic + m.key] = i;
  }
  await cli(broker, "pub", "many.a", "by Go", "-k", "1");
  assert.equal((await texts(client, "many.a", { from: { last: 1 }, partition: acks[1].partition }))[0], "by Go");
});

test("the broker names the bad records, so the others need one more attempt", async (t) => {
  const client = clientOf(t, broker);
  await client.topics.create("named", { compact: true, maxMessageBytes: 1000 });
  const reasons = t.mock.method(WaxwingError.prototype, "reasonFor");
  const cases = [
    ["", { key: "k" }],
    ["", { key: "k", ttl: 60_000 }, /no time to live/],
    ["x".repeat(1001), { key: "k" }, /max_message_bytes/],
    ["", { key: "k", headers: [["waxwing-x", ""]] }, /reserved/],
  ];

  const calls = range(2000).map((i) => client.publish("named", ...cases[i % 4].slice(0, 2)));
  for (const [i, { value, reason }] of (await Promise.allSettled(calls)).entries()) {
    if (i % 4 === 0) {
      assert.equal(value.offset, i / 4);
    } else {
      assert.equal(reason.outcome, "rejected");
      assert.match(reason.message, cases[i % 4][2]);
    }
  }
  assert.ok(reasons.mock.callCount() <= calls.length, "a record was in two refused batches");
});

test("a refusal that names no record fails the batch with the broker's error", async (t) => {
  const client = clientOf(t, broker);
  await client.topics.create("unnamed", { compact: true });
  t.mock.method(WaxwingError.prototype, "reasonFor", () => undefined);

  const calls = [undefined, 60_000, undefined].map((ttl) => client.publish("unnamed", "", { key: "k", ttl }));
  for (const { reason } of await Promise.allSettled(calls)) {
    assert.deepEqual([reason?.code, reason?.outcome], ["invalid", "rejected"]);
    assert.match(reason.message, /no time to live/);
  }
});

for (const wasStored of [false, true]) {
  const name = wasStored ? "lowered" : "interrupted";

  // The response to the first attempt is lost. That attempt was stored if the limit has been lowered since.
  test(`a bad record in a repeated batch fails no other: ${name}`, async (t) => {
    const admin = clientOf(t, broker);
    await admin.topics.create(name, { maxMessageBytes: wasStored ? 3000 : 1000 });
    const proxy = await proxyOf(t, broker.nodes[0].client);
    const client = clientOf(t, broker, proxy.options);
    await client.publish(name, "first");

    proxy.deaf = true;
    const bodies = range(50).with(20, "x".repeat(2000));
    const settled = Promise.allSettled(bodies.map((body) => client.publish(name, body)));
    await new Promise(setImmediate); // the batch is sent
    if (wasStored) {
      await until("the batch is stored", async () => (await texts(admin, name)).length === 51);
      await admin.topics.alter(name, { maxMessageBytes: 1000 });
    }
    proxy.cut();
    proxy.deaf = false;

    const outcomes = (await settled).map(({ value, reason }) => value?.offset ?? `${reason.code} ${reason.outcome}`);
    const others = range(49).map((i) => (wasStored ? "sequence unknown" : Number(i) + 1));
    assert.deepEqual(outcomes, others.toSpliced(20, 0, "too_large unknown"));

    await client.publish(name, "last");
    assert.deepEqual(await texts(admin, name), ["first", ...(wasStored ? bodies : bodies.toSpliced(20, 1)), "last"]);
  });
}

test("a batch has at most as many records as the broker allows", async (t) => {
  const client = clientOf(t, broker);
  await client.topics.create("counted");

  // The records are queued together, and are too small to reach the byte limit first.
  const batchRecords = 65_535;
  const acks = await Promise.all(range(batchRecords + 1).map(() => client.publish("counted", "")));
  assert.equal(acks.at(-1).offset, batchRecords);
});

test("a bad record fails alone", async (t) => {
  const client = clientOf(t, broker);
  const bad = {
    3: ["x", { headers: { "waxwing-x": "" } }],
    5: [Buffer.alloc(9 << 20)],
    6: [{}],
    8: ["x", { partition: 9 }],
  };
  const results = await Promise.allSettled(range(10).map((i) => client.publish("bad", ...(bad[i] ?? [i]))));
  const failures = results.flatMap(({ reason }) => (reason ? `${reason.code} ${reason.outcome}` : []));
  assert.deepEqual(failures, ["invalid rejected", "too_large rejected", "invalid rejected", "not_found rejected"]);
  assert.deepEqual(await texts(client, "bad"), ["0", "1", "2", "4", "7", "9"]);
});

test("a topic that was deleted and created again takes the next record", async (t) => {
  const client = clientOf(t, broker);
  await client.topics.create("again", { partitions: 8 });
  await Promise.all([client.publish("again", "old"), client.publish("again", "old", { idempotencyKey: "a1" })]);
  await cli(broker, "topic", "rm", "again", "--yes");
  await client.publish("again", "new", { key: "a" });
  await client.publish("again", "keyed", { idempotencyKey: "a2" });
  assert.deepEqual(await texts(client, "again"), ["new", "keyed"]);
});

test("an idempotency key holds across clients", async (t) => {
  const [a, b] = [clientOf(t, broker), clientOf(t, broker)];
  await a.topics.create("once", { partitions: 16 });
  const first = await a.publish("once", "x", { idempotencyKey: "k" });
  assert.deepEqual(await b.publish("once", "x", { idempotencyKey: "k" }), { ...first, duplicate: true });
  await assert.rejects(b.publish("once", "y", { idempotencyKey: "k" }), { code: "conflict", outcome: "rejected" });
  assert.deepEqual(await texts(a, "once"), ["x"]);
});

test("a repeat with an idempotency key may come over HTTPS", async (t) => {
  const client = clientOf(t, broker);
  const [cert, key, ca] = ["certFile", "keyFile", "caFile"].map((name) => readFileSync(broker.options[name]));
  const post = async (path, body, idempotencyKey) => {
    const options = { method: "POST", cert, key, ca, agent: false, headers: { "Idempotency-Key": idempotencyKey } };
    const request = https.request(`https://${broker.nodes[0].https}/v1/topics/web/${path}`, options).end(body);
    return json((await once(request, "response"))[0]);
  };
  await client.topics.create("web", { partitions: 16 });
  const ack = await client.publish("web", "x", { idempotencyKey: "now" });
  const repeat = await post("records", "x", "now");
  assert.deepEqual([repeat.partition, repeat.offset, repeat.duplicate], [ack.partition, ack.offset, true]);
  const { id } = await client.schedule("web", "x", { delay: 3_600_000, idempotencyKey: "later" });
  assert.equal((await post("scheduled?due=1h", `{"body":"x"}`, "later")).id, id);
  for (const key of range(4)) {
    await client.schedule("web", key, { delay: 0, idempotencyKey: key });
    const { partition } = await post("scheduled?due=0s", `{"body":"${key}"}`, key);
    await until("it is due", async () => (await texts(client, "web")).includes(key));
    assert.ok((await texts(client, "web", { partition })).includes(key));
  }
});

test("an atomic batch with a wrong offset stores nothing", async (t) => {
  const client = clientOf(t, broker);
  const batch = [
    { topic: "all.a", body: "1" },
    { topic: "all.b", body: "2", expectOffset: 0 },
    { topic: "all.a", body: "3" },
  ];
  assert.deepEqual(
    (await client.publishAtomic(batch)).map((ack) => ack.offset),
    [0, 0, 1],
  );
  await assert.rejects(client.publishAtomic(batch), { code: "conflict", outcome: "rejected", nextOffset: 1 });
  await client.publish("all.b", "4", { expectOffset: 1 });
  assert.deepEqual((await texts(client, "all.*")).sort(), ["1", "2", "3", "4"]);
});

test("scheduled records come when they are due, and expired ones never", async (t) => {
  const client = clientOf(t, broker);
  await client.publish("later", "expired", { ttl: 1 });
  const far = { delay: 200 * 86_400_000, idempotencyKey: "far" };
  const { id } = await client.schedule("later", "far", far);
  assert.equal((await client.schedule("later", "far", far)).id, id);
  const due = await Promise.all(range(50).map((i) => client.schedule("later", i, { delay: 300 })));
  await until("all are due", async () => (await texts(client, "later")).length === 50);
  for (const m of await readAll(client, "later")) assert.ok(m.timestamp >= due[m.text()].due);
});

test("a write whose answer is lost is stored once", async (t) => {
  const proxy = await proxyOf(t, broker.options.servers[0]);
  const [client, direct] = [clientOf(t, broker, proxy.options), clientOf(t, broker)];
  await Promise.all([client.publish("lost", "a"), client.publishAtomic([{ topic: "lost", body: "a" }])]);
  proxy.deaf = true;
  const writes = [
    client.publish("lost", "plain"),
    client.publish("lost", "keyed", { idempotencyKey: "lost" }),
    client.publishAtomic([{ topic: "lost", body: "atomic" }]),
    client.schedule("lost", "scheduled", { delay: 0 }),
  ];
  await until("all are stored", async () => (await texts(direct, "lost")).length === 6);
  proxy.cut();
  proxy.deaf = false;
  assert.deepEqual(
    (await Promise.all(writes)).flat().map((ack) => ack.duplicate),
    [false, false, false, false],
  );
  assert.equal((await texts(direct, "lost")).length, 6);
});

test("a record that was sent times out as unknown, and one that was not as rejected", async (t) => {
  const proxy = await proxyOf(t, broker.options.servers[0]);
  const [client, direct] = [clientOf(t, broker, proxy.options), clientOf(t, broker)];
  await client.publish("outcomes", "first");
  await client.subscribe("outcomes"); // a client without work would not warn of its lost connection
  proxy.deaf = proxy.down = true;
  const sent = client.publish("outcomes", "sent", { timeout: 1000 });
  await assert.rejects(sent, { code: "timeout", outcome: "unknown", retryable: false });
  await until("it is stored", async () => (await texts(direct, "outcomes")).length === 2);
  proxy.cut();
  await until("the client notices", () => client.warnings.length > 0);
  const unsent = client.publish("outcomes", "unsent", { timeout: 100 });
  await assert.rejects(unsent, { code: "timeout", outcome: "rejected", retryable: true });
  proxy.deaf = proxy.down = false;
  await client.publish("outcomes", "last");
  assert.deepEqual(await texts(direct, "outcomes"), ["first", "sent", "last"]);
});

test("a copy with the same producer ID never takes a repeat for success", async (t) => {
  const { randomBytes } = crypto;
  const writes = {
    plain: (client, body) => client.publish("copy.plain", body),
    atomic: (client, body) => client.publishAtomic([{ topic: "copy.atomic", body }]),
    scheduled: (client, body) => client.schedule("copy.scheduled", body, { delay: 0 }),
  };
  for (const [name, write] of Object.entries(writes)) {
    const [a, b, id] = [clientOf(t, broker), clientOf(t, broker), crypto.randomBytes(16)];
    let copies = 2;
    const same = t.mock.method(crypto, "randomBytes", (n) => (n === 16 && copies-- > 0 ? id : randomBytes(n)));
    await write(a, "a");
    await assert.rejects(write(b, "b"), { code: "fenced", outcome: "rejected", retryable: true });
    await write(b, "b");
    same.mock.restore();
    await until("both are stored", async () => (await texts(a, `copy.${name}`)).join() === "a,b");
  }
});

for (const mode of ["cluster", "threads"]) {
  test(`workers of ${mode} publish beside their parent`, async (t) => {
    const parent = node(t, ["test/workers.cjs"], { ...broker.env, MODE: mode });
    assert.deepEqual(await parent.exit, { code: 0, stderr: "" });
    assert.deepEqual((await texts(clientOf(t, broker), mode)).sort(), [...range(8), "after", "before"]);
  });
}

test("the buffer is bounded, and drain waits for room", async (t) => {
  const client = clientOf(t, broker, { bufferBytes: 100_000 });
  const results = await Promise.allSettled(range(20).map(() => client.publish("full", Buffer.alloc(10_000))));
  assert.deepEqual(
    results.map((r) => r.reason?.code),
    [...Array(9).fill(undefined), ...Array(11).fill("buffer_full")],
  );
  const acks = [];
  for (const _ of range(50)) {
    acks.push(client.publish("full", Buffer.alloc(10_000)));
    await client.drain();
  }
  assert.equal((await Promise.all(acks)).at(-1).offset, 58);
});

test("aborted publishes have a true outcome, and publishing continues", async (t) => {
  const client = clientOf(t, broker);
  const calls = [];
  for (const i of range(1000)) {
    const signal = i % 2 ? AbortSignal.timeout(crypto.randomInt(4)) : undefined;
    calls.push(
      client.publish("abort", i, { signal }).then(
        () => "stored",
        (error) => error.outcome,
      ),
    );
    if (i % 10 === 0) await new Promise((resolve) => setTimeout(resolve));
  }
  const outcomes = await Promise.all(calls);
  await client.publish("abort", "1000");
  const stored = (await texts(client, "abort")).map(Number);
  assert.deepEqual(
    stored,
    [...new Set(stored)].sort((a, b) => a - b),
  );
  assert.ok(outcomes.some((outcome) => outcome !== "stored"));
  for (const [i, outcome] of outcomes.entries()) {
    if (outcome !== "unknown" || i % 2 === 0) assert.equal(stored.includes(i), outcome === "stored", `${i} ${outcome}`);
  }
});

test("a process ends by itself after its last record, and reports those that an exit cuts off", async (t) => {
  assert.deepEqual(await program(t, broker.env, `client.publish("exit", "sent")`).exit, { code: 0, stderr: "" });
  const cut = program(t, broker.env, `client.publish("exit", "a"); client.publish("exit", "b"); process.exit()`);
  assert.match((await cut.exit).stderr, /exit with 2 unacknowledged publishes/);
  assert.deepEqual(await texts(clientOf(t, broker), "exit"), ["sent"]);
});

test("a process that was frozen while its connection died publishes again", async (t) => {
  const proxy = await proxyOf(t, broker.options.servers[0]);
  const source = `for await (const _ of process.stdin) console.log((await client.publish("thaw", "x")).offset)`;
  const child = program(t, { ...broker.env, ...proxy.env }, source);
  child.stdin.write("go");
  assert.equal(await child.line(), "0");
  child.kill("SIGSTOP");
  proxy.cut();
  await once(child.stdin.end("go"), "finish");
  child.kill("SIGCONT");
  assert.equal(await child.line(), "1");
});

test("after minutes without a sign of the broker, a publish does not wait for the old connection", async (t) => {
  const proxy = await proxyOf(t, broker.options.servers[0]);
  const client = clientOf(t, broker, proxy.options);
  await client.publish("minutes", "before");
  proxy.stall();
  const { now } = Date;
  t.mock.method(Date, "now", () => now() + 300_000);
  assert.equal((await client.publish("minutes", "after")).offset, 1);
  assert.deepEqual(client.warnings, []);
});

test("a copy with the same producer ID loses no scheduled record that has an idempotency key", async (t) => {
  const { randomBytes } = crypto;
  const [a, b, id] = [clientOf(t, broker), clientOf(t, broker), randomBytes(16)];
  let copies = 2;
  t.mock.method(crypto, "randomBytes", (n) => (n === 16 && copies-- > 0 ? id : randomBytes(n)));
  const schedule = (client, body) => client.schedule("copy.keyed", body, { delay: 0, idempotencyKey: `copy ${body}` });
  const first = await schedule(a, "a");
  const second = await schedule(b, "b").catch((error) => (error.retryable ? schedule(b, "b") : error));
  assert.deepEqual([second.duplicate, second.id > first.id], [false, true]);
});
