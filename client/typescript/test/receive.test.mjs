import assert from "node:assert/strict";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { readFile, writeFile } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { Reject, Retry } from "waxwing-mq";
import { startBroker } from "waxwing-mq/testing";
import {
  after,
  cli,
  clientOf,
  fill,
  program,
  proxyOf,
  range,
  readAll,
  settled,
  test,
  texts,
  until,
} from "./support.mjs";

const broker = await startBroker();
after(broker.stop);

test("topics and groups are created and described", async (t) => {
  const client = clientOf(t, broker);
  const maxAge = 400 * 86_400_000;
  await client.topics.create("made", { partitions: 2, maxAge });
  await assert.rejects(client.topics.create("made"), { code: "exists" });
  const topic = await client.topics.create("made", { ifMissing: true });
  assert.deepEqual([topic.maxAge, topic.compact, topic.offsets[0]], [maxAge, false, { partition: 0, low: 0, next: 0 }]);
  await assert.rejects(client.topics.create("typo", { maxage: 1 }), /maxage/);
  assert.deepEqual([topic.tiered, topic.localAge, topic.tieredBytes], [false, 0, 0]);
  await assert.rejects(client.topics.create("old", { tiered: true, localAge: 1000 }), /has no archive/);
  await assert.rejects(client.topics.describe("typo"), { code: "not_found" });
  await client.groups.create("made", { topics: ["made"], backoff: [1500], order: "key", filterHeaders: { a: "b" } });
  const group = await client.groups.create("made", { topics: ["made"], ifMissing: true });
  assert.deepEqual([group.ackWait, group.backoff, group.order], [30_000, [1500], "key"]);
});

test("a subscription starts at any position", async (t) => {
  const client = clientOf(t, broker);
  await fill(client, "from", range(5));
  const starts = [
    ["latest", 0],
    [{ offset: 3 }, 2],
    [{ last: 1 }, 1],
    [{ time: new Date(1) }, 5],
    [{ ago: 3_600_000 }, 5],
  ];
  for (const [from, n] of starts) assert.deepEqual(await texts(client, "from", { from }), range(5).slice(5 - n));
  await assert.rejects(client.subscribe("from", { from: { offset: 9 } }), { code: "out_of_range" });
});

test("a pattern gets the topics that were created while it had no connection", async (t) => {
  const proxy = await proxyOf(t, broker.options.servers[0]);
  const [client, direct, stop] = [clientOf(t, broker, proxy.options), clientOf(t, broker), new AbortController()];
  await direct.publish("wild.old", "too early");
  const subscription = await client.subscribe("wild.>", { signal: stop.signal });
  proxy.down = true;
  proxy.cut();
  await direct.publish("wild.new.x", "a");
  await direct.publish("wild.old", "b");
  proxy.down = false;
  const got = [];
  for await (const m of subscription) if (got.push(m.text()) === 2) stop.abort();
  assert.deepEqual(got.sort(), ["a", "b"]);
});

test("records that are gone are reported, and reading continues", async (t) => {
  const proxy = await proxyOf(t, broker.options.servers[0]);
  const [client, direct] = [clientOf(t, broker, proxy.options), clientOf(t, broker)];
  await direct.topics.create("gone");
  const subscription = await client.subscribe("gone");
  proxy.down = true;
  proxy.cut();
  await direct.publish("gone", "purged");
  await cli(broker, "topic", "purge", "gone", "--yes");
  await direct.publish("gone", "kept");
  proxy.down = false;
  await assert.rejects(subscription.read(), { code: "trimmed" });
  assert.equal((await subscription.read()).text(), "kept");
  await cli(broker, "topic", "rm", "gone", "--yes");
  await direct.publish("gone", "new");
  await assert.rejects(subscription.read(), { code: "recreated" });
  assert.equal((await subscription.read()).text(), "new");
});

test("aborted reads skip no record", async (t) => {
  const client = clientOf(t, broker);
  await client.topics.create("reads");
  const subscription = await client.subscribe("reads");
  const got = [];
  for (const i of range(1000)) {
    void client.publish("reads", i);
    const stop = new AbortController();
    [queueMicrotask, setImmediate, setTimeout][randomInt(3)](() => stop.abort());
    await subscription.read({ signal: stop.signal }).then(
      (m) => got.push(m.text()),
      (e) => assert.equal(e.code, "aborted"),
    );
  }
  assert.ok(got.length < 1000);
  while (got.length < 1000) got.push((await subscription.read()).text());
  assert.deepEqual(got, range(1000));
});

test("reads that time out, and records that nobody reads, take no more and more memory", async (t) => {
  const client = clientOf(t, broker);
  await fill(
    client,
    "memory",
    range(40).map(() => Buffer.alloc(1 << 20)),
  );
  const source = `
    const used = () => (gc(), gc(), process.memoryUsage().heapUsed + process.memoryUsage().arrayBuffers);
    const [idle, { signal }] = [await client.subscribe("memory"), new AbortController()];
    const before = used();
    const slow = await client.subscribe("memory", { from: "earliest" });
    const read = () => idle.read({ timeout: 1, signal }).catch(() => {});
    for (let i = 0; i < 100; i++) await Promise.all(Array.from({ length: 1000 }, read));
    console.log(used() - before);
    for (let i = 0; i < 40; i++) await slow.read();
    await client.close();`;
  const child = program(t, broker.env, source, "--expose-gc");
  const grown = Number(await child.line());
  assert.ok(grown < 12 << 20, `memory grew by ${grown} bytes`);
  assert.equal((await child.exit).code, 0);
});

test("a group runs as many handlers at once as it may, and each record once", async (t) => {
  const client = clientOf(t, broker);
  await fill(client, "pool", range(20_000));
  const got = [];
  let [running, most] = [0, 0];
  const handler = async (d) => {
    most = Math.max(most, ++running);
    await until("all handlers run", () => most >= 8);
    got[d.offset] = (got[d.offset] ?? "") + d.text();
    running--;
  };
  void client.consume("pool", handler, { concurrency: 8 });
  await settled(client, "pool");
  assert.deepEqual([got, most, client.warnings], [range(20_000), 8, []]);
});

test("failed records come again, and dead ones keep their reason", async (t) => {
  const client = clientOf(t, broker);
  await fill(client, "fail", range(4), { backoff: [1], maxDeliver: 2, deadLetter: "fail-dead" });
  const long = `x${"🐦".repeat(5000)}`;
  const errors = [new Error(long), new Reject("no use"), new Retry("not yet", { delay: 3_600_000 })];
  const attempts = [];
  void client.consume("fail", async (d) => {
    attempts[d.offset] = d.attempt;
    throw errors[d.offset];
  });
  await until("three are dead", async () => (await texts(client, "fail-dead")).length === 3);
  const reasons = Object.fromEntries((await readAll(client, "fail-dead")).map((m) => [m.text(), m.origin.reason]));
  assert.match(reasons[0], /x🐦🐦/);
  assert.match(reasons[1], /no use/);
  assert.equal((await client.groups.describe("fail")).retries.list[0].reason, "not yet");
  assert.deepEqual(attempts, [2, 1, 1, 2]);
  assert.deepEqual(
    client.warnings.map((w) => w.code),
    Array(6).fill("handler_failed"),
  );
});

test("a Retry without a delay uses the back-off, and its cause is reported", async (t) => {
  const client = clientOf(t, broker);
  await fill(client, "again", ["x"], { backoff: [1] });

  const cause = new Error("the database is down");
  void client.consume("again", (job) => {
    if (job.attempt === 1) throw new Retry("not yet");
    if (job.attempt === 2) throw new Retry("still not", { cause });
  });
  await settled(client, "again");

  const [first, second] = client.warnings.map((warning) => warning.cause);
  assert.deepEqual([first.message, second.cause], ["not yet", cause]);
});

test("a slow handler keeps its record", async (t) => {
  const client = clientOf(t, broker);
  await fill(client, "slow", ["x"], { ackWait: 3000 });
  const attempts = [];
  void client.consume("slow", (d) => attempts.push(d.attempt) && sleep(7000), { concurrency: 2 });
  await settled(client, "slow");
  assert.deepEqual([attempts, client.warnings], [[1], []]);
});

for (const [name, then] of [
  ["returns", ""],
  ["waits", `await new Promise((resolve) => d.signal.addEventListener("abort", resolve))`],
]) {
  test(`a lost lease is reported if a handler blocks the event loop and then ${name}`, async (t) => {
    const client = clientOf(t, broker);
    await fill(client, name, ["x"], { ackWait: 2000 });
    const source = `import { readSync } from "node:fs";
      const codes = [];
      const worker = new Client({ onWarning: (warning) => codes.push(warning.code) });
      await worker.consume("${name}", async (d) => {
        console.log("started");
        readSync(0, Buffer.alloc(1));
        ${then};
        void worker.close();
      });
      console.log(codes.join());`;
    const child = program(t, broker.env, source);
    await child.line();
    await new Promise((resolve) => void client.consume(name, () => new Promise(() => resolve()), { grace: 0 }));
    child.stdin.write("x");
    assert.equal(await child.line(), "lease_lost");
  });
}

test("a hung handler fails at its limit, and the worker goes on", async (t) => {
  const client = clientOf(t, broker);
  await fill(client, "hung", ["x"], { backoff: [1] });
  const got = [];
  void client.consume("hung", (d) => got.push(d) === 1 && new Promise(() => {}), { handlerTimeout: 300 });
  await settled(client, "hung");
  assert.deepEqual([got[0].signal.reason.code, got[1].attempt], ["handler_timeout", 2]);
  assert.equal(client.warnings[0].code, "handler_timeout");
});

test("a stop lets handlers finish, and what is left does not count as delivered", async (t) => {
  const client = clientOf(t, broker);
  await fill(client, "stop", range(10));
  const [stop, started] = [new AbortController(), []];
  const handler = async (d) => {
    if (started.push(d) === 2) setImmediate(() => stop.abort());
    await once(d.offset === 0 ? stop.signal : d.signal, "abort");
  };
  await client.consume("stop", handler, { concurrency: 2, signal: stop.signal, grace: 200 });
  assert.deepEqual(
    started.map((d) => d.signal.reason?.code),
    [undefined, "closed"],
  );
  const rest = [];
  void client.consume("stop", (d) => rest.push(`${d.offset} ${d.attempt}`));
  await settled(client, "stop");
  assert.deepEqual(
    rest.sort(),
    range(10)
      .slice(1)
      .map((i) => `${i} 1`),
  );
});

test("a worker follows a reset of its group, and fails when the group is deleted", async (t) => {
  const client = clientOf(t, broker);
  await assert.rejects(
    client.consume("reset", () => {}),
    { code: "not_found" },
  );
  await fill(client, "reset", range(3));
  const got = [];
  const ended = assert.rejects(
    client.consume("reset", (d) => got.push(d.text())),
    { code: "not_found" },
  );
  await settled(client, "reset");
  await cli(broker, "group", "reset", "reset", "--to", "earliest", "--yes");
  await until("all come again", () => got.length === 6);
  await cli(broker, "group", "rm", "reset", "--yes");
  await ended;
});

test("all records arrive although the connection is cut again and again", async (t) => {
  const proxy = await proxyOf(t, broker.options.servers[0]);
  const client = clientOf(t, broker, proxy.options);
  await fill(client, "cut", []);
  const [subscription, handled, acks] = [await client.subscribe("cut"), new Set(), []];
  void client.consume("cut", (d) => handled.add(d.text()), { concurrency: 4 });
  for (const i of range(4000)) {
    acks.push(client.publish("cut", i));
    if (i % 1000 !== 999) continue;
    await until("some are handled", () => handled.size > i - 999);
    proxy.cut();
  }
  await Promise.all(acks);
  for (const i of range(4000)) assert.equal((await subscription.read()).text(), i);
  await settled(client, "cut");
  assert.equal(handled.size, 4000);
});

test("a handler can close its client", async (t) => {
  const client = clientOf(t, broker);
  await fill(client, "inside", range(2));
  for (const handler of ["() => client.close()", "() => void client.close()"]) {
    const child = program(t, broker.env, `await client.consume("inside", ${handler}, { grace: 100 })`);
    assert.deepEqual(await child.exit, { code: 0, stderr: "" });
  }
  assert.equal((await client.groups.describe("inside")).lag.records, 1);
});

test("requests get replies, failures and timeouts", async (t) => {
  const client = clientOf(t, broker);
  await assert.rejects(client.request("ask.echo", ""), { code: "no_responders", outcome: "rejected" });
  const handlers = {
    "ask.echo": (call) => ({ body: call.body, headers: { caller: call.publisher } }),
    "ask.fail": () => Promise.reject(new Error("out of pens")),
    "ask.bad": () => ({ body: "", headers: { "waxwing-x": "" } }),
    "ask.hang": (call) => once(call.signal, "abort").then(() => new Promise(() => {})),
    "ask.last": () => sleep(50, "bye", void responder.close()),
  };
  const responder = await client.respond("ask.*", (call) => handlers[call.topic](call), {
    concurrency: 4,
    grace: 2000,
  });
  const replies = await Promise.all(range(12).map((i) => client.request("ask.echo", i)));
  assert.deepEqual(
    replies.map((reply) => reply.text()),
    range(12),
  );
  assert.deepEqual([replies[0].publisher, replies[0].header("caller")], Array(2).fill(await client.connect()));
  await assert.rejects(client.request("ask.fail", ""), { code: "handler_failed", message: /out of pens/ });
  await assert.rejects(client.request("ask.bad", ""), { code: "handler_failed", message: /waxwing-/ });
  await assert.rejects(client.request("ask.hang", "", { timeout: 200 }), { code: "timeout", outcome: "unknown" });
  assert.equal((await client.request("ask.last", "")).text(), "bye");
  await responder.done();
  await assert.rejects(client.request("ask.echo", ""), { code: "no_responders" });
});

test("a subscription continues at the cursors of an earlier one", async (t) => {
  const client = clientOf(t, broker);
  await client.topics.create("resume", { partitions: 3 });
  await Promise.all(range(9).map((i) => client.publish("resume", i, { partition: i % 3 })));
  const all = await readAll(client, "resume");
  const after = (...bodies) => JSON.parse(JSON.stringify(bodies.map((b) => all.find((m) => m.text() === b).cursor)));
  assert.deepEqual((await texts(client, "resume", { cursors: after("0", "3", "7") })).sort(), ["2", "5", "6", "8"]);
  assert.deepEqual(await texts(client, "resume", { cursors: after("6", "7", "8") }), []);

  // Without a start, the partitions that have no cursor skip nothing.
  const resumed = async (cursors, from) => (await texts(client, "resume", { cursors, from })).sort();
  assert.deepEqual(await resumed(after("6")), ["1", "2", "4", "5", "7", "8"]);
  assert.deepEqual(await resumed([]), range(9));
  assert.deepEqual(await resumed(after("3"), "latest"), ["6"]);
  assert.deepEqual(await texts(client, "resume", { cursors: after("3", "4"), partition: 2 }), ["2", "5", "8"]);

  await cli(broker, "topic", "purge", "resume", "--yes");
  await assert.rejects(texts(client, "resume", { cursors: after("0") }), { code: "trimmed" });
  await cli(broker, "topic", "rm", "resume", "--yes");
  await assert.rejects(texts(client, "resume", { cursors: after("0") }), { code: "recreated" });
  await client.publish("resume", "new");
  const gaps = [];
  const onGap = (gap) => gaps.push(gap.code);
  assert.deepEqual([await texts(client, "resume", { cursors: after("0"), onGap }), gaps], [["new"], ["recreated"]]);
});

test("a job keeps its lease while its publishes wait for the quota", async (t) => {
  const limited = await startBroker();
  const client = clientOf(t, limited);
  t.after(limited.stop);
  await fill(client, "jobs", ["job"], { ackWait: 3000 });

  const policy = await readFile(`${limited.dir}/policy.yaml`, "utf8");
  const quota = 'quotas:\n  - {identity: "spiffe://dev.waxwing.local/client/*", publish: 50KiB/s}\n';
  await writeFile(`${limited.dir}/limited.yaml`, policy + quota);
  await cli(limited, "policy", "apply", "-f", `${limited.dir}/limited.yaml`, "--yes");

  const lost = [];
  const stop = new AbortController();
  const handle = async (job) => {
    // The second one waits for 10 s, and the extensions wait behind it.
    await client.publish("results", Buffer.alloc(500 << 10));
    await client.publish("results", Buffer.alloc(500 << 10));
    lost.push(job.signal.aborted);
    stop.abort();
  };
  await client.consume("jobs", handle, { signal: stop.signal });
  await until("the job has run", () => lost.length > 0);
  assert.deepEqual(lost, [false]);
  await settled(client, "jobs");
});

test("a job that fails because its client is closing keeps its only attempt", async (t) => {
  const [client, closing] = [clientOf(t, broker), clientOf(t, broker)];
  await fill(client, "refused", ["x"], { maxDeliver: 1 });
  await closing.consume("refused", async () => {
    void closing.close();
    await closing.subscribe("refused");
  });

  const attempts = [];
  void client.consume("refused", (job) => attempts.push(job.attempt));
  await settled(client, "refused");
  assert.deepEqual(attempts, [1]);
});
