import assert from "node:assert/strict";
import { writeFile } from "node:fs/promises";
import { Client, Reject } from "waxwing-mq";
import { startBroker } from "waxwing-mq/testing";
import { after, cli, clientOf, collect, fill, issue, proxyOf, range, settled, test, texts, until } from "./support.mjs";

const broker = await startBroker();
after(broker.stop);

const overOnePage = 1100;
const valuesOf = async (list, name) => (await collect(list)).map((item) => item[name]);

test("a wrong setting is named beside the right ones, and nothing is done", async (t) => {
  const client = clientOf(t, broker);
  const { topics, groups } = client;
  await fill(client, "typos", ["x"]);

  const invalid = (message) => ({ code: "invalid", message });
  await assert.rejects(groups.create("new", { topic: "typos" }), invalid(/"topic"; there are: topics/));
  await assert.rejects(topics.create("new", { retention: 1 }), invalid(/"retention".*maxAge/));
  await assert.rejects(groups.alter("typos", { maxAttempts: 1 }), invalid(/"maxAttempts".*maxDeliver/));
  await assert.rejects(topics.purge("typos", { below: 0 }), invalid(/"below"/));
  for (const maxAge of [null, NaN, "", undefined]) {
    await assert.rejects(topics.alter("typos", { maxAge }), { code: "invalid" });
  }

  assert.deepEqual(await texts(client, "typos"), ["x"]);
  assert.equal((await topics.create("new", { max_age: 60_000 })).maxAge, 60_000);
});

test("an alter changes only what it names, and zero restores the default", async (t) => {
  const { topics, groups } = clientOf(t, broker);
  await topics.create("altered", { maxAge: 60_000, maxRecords: 5, appendTime: true });
  await groups.create("altered", { topics: ["altered"], ackWait: 9000, maxDeliver: 3, backoff: [7], deadLetter: "d" });

  const topic = await topics.alter("altered", { partitions: 2, maxRecords: 0, appendTime: false, maxAge: undefined });
  assert.deepEqual([topic.partitions, topic.maxAge, topic.maxRecords, topic.appendTime], [2, 60_000, 0, false]);

  const group = await groups.alter("altered", { ackWait: 0, backoff: [], deadLetter: "" });
  assert.deepEqual([group.ackWait, group.maxDeliver, group.backoff, group.deadLetter], [30_000, 3, [], ""]);
});

test("higher ranks are delivered first", async (t) => {
  const client = clientOf(t, broker);
  for (const topic of ["ranked.bulk", "ranked.urgent"]) {
    await client.topics.create(topic);
    await client.publish(topic, "job");
  }

  const group = await client.groups.create("ranked", { topics: ["ranked.*"], ranks: ["ranked.urgent"] });
  assert.deepEqual(group.ranks, ["ranked.urgent"]);

  const consumer = await client.openConsumer("ranked");
  const [job] = await consumer.fetch(1, { wait: 30_000 });
  assert.equal(job.topic, "ranked.urgent");
  await consumer.close();

  assert.deepEqual((await client.groups.alter("ranked", { ranks: [] })).ranks, []);
});

test("groups are paused, topics are purged, and both are deleted", async (t) => {
  const client = clientOf(t, broker);
  await fill(client, "ended", range(3));
  const listed = (await collect(client.groups.list())).find(({ name }) => name === "ended");
  assert.equal(listed.lag.records, 3);

  assert.equal((await client.groups.pause("ended")).paused, true);
  assert.equal((await client.groups.resume("ended")).paused, false);
  assert.deepEqual((await client.topics.purge("ended")).offsets, [{ partition: 0, low: 3, next: 3 }]);

  for (const part of [client.groups, client.topics]) {
    await part.delete("ended");
    await assert.rejects(part.delete("ended"), { code: "not_found", outcome: "rejected" });
  }
});

test("a purge whose answer is lost does not delete later records", async (t) => {
  const proxy = await proxyOf(t, broker.options.servers[0]);
  const [client, direct] = [clientOf(t, broker, proxy.options), clientOf(t, broker)];
  await client.publish("once", "old");

  proxy.deaf = true;
  const failed = assert.rejects(client.topics.purge("once"), { outcome: "unknown" });
  await until("it is purged", async () => (await direct.topics.describe("once")).offsets[0].low === 1);
  await direct.publish("once", "new");
  proxy.cut();
  proxy.deaf = false;

  await failed;
  assert.deepEqual(await texts(direct, "once"), ["new"]);
});

test("the list of topics continues over pages", async (t) => {
  const { topics } = clientOf(t, broker);
  const names = range(overOnePage).map((i) => `many.${i}`);
  await Promise.all(names.map((name) => topics.create(name)));
  assert.deepEqual(await valuesOf(topics.list("many.*"), "name"), names.sort());
});

test("scheduled records are listed and cancelled", async (t) => {
  const client = clientOf(t, broker);
  const schedule = () => client.schedule("later", "x", { delay: 3_600_000 });
  const first = await schedule();
  const others = await Promise.all(range(overOnePage).map(schedule));
  assert.equal((await collect(client.listScheduled()))[0].due, first.due);

  await client.cancelScheduled(first.id);
  await assert.rejects(client.cancelScheduled(first.id), { code: "not_found" });

  const admin = clientOf(t, broker, await issue(broker, "other"));
  const ids = await valuesOf(admin.listScheduled({ all: true }), "id");
  assert.deepEqual(ids.sort(), others.map(({ id }) => id).sort());
  assert.deepEqual(await collect(admin.listScheduled()), []);
});

for (const [name, deadLetter] of Object.entries({ parked: "", copied: "copies" })) {
  test(`dead records that were ${name} are listed, purged and replayed`, async (t) => {
    const client = clientOf(t, broker);
    const { groups } = client;
    await fill(client, name, range(overOnePage), { deadLetter });

    let handled;
    void client.consume(name, (job) => {
      if (!handled) throw new Reject("broken");
      handled.add(job.text());
    });
    await settled(client, name);
    await until("all are listed", async () => {
      const places = await valuesOf(groups.listDead(name), "deadLetter");
      return places.length === overOnePage && places.every((place) => place === deadLetter);
    });

    const first = (await collect(groups.listDead(name))).find(({ offset }) => offset === 0);
    assert.deepEqual([first.text(), first.topic, first.attempts], ["0", name, 1]);
    assert.ok(first.died >= first.timestamp && first.timestamp > 0);
    assert.equal(await groups.purgeDead(name, []), 0);
    assert.equal(await groups.purgeDead(name, [JSON.parse(JSON.stringify(first))]), 1);

    handled = new Set();
    assert.equal(await groups.replayDead(name, groups.listDead(name, { bodies: false })), overOnePage - 1);
    await settled(client, name);
    assert.deepEqual(handled, new Set(range(overOnePage).slice(1)));
  });
}

test("health needs no right, and a list of dead records says that it is incomplete", async (t) => {
  const own = await startBroker();
  const admin = clientOf(t, own);
  t.after(own.stop);
  await admin.publish("secret", "x");
  await admin.groups.create("open", { topics: ["secret"] });
  const consumer = await admin.openConsumer("open");
  const [job] = await consumer.fetch(1, { wait: Infinity });
  await job.reject();

  const policy = `bindings:
  - {identity: "${await admin.connect()}", allow: [{verbs: [admin]}]}
  - {identity: "spiffe://dev.waxwing.local/client/worker", allow: [{verbs: [consume], topics: [a], groups: [open]}]}
`;
  await writeFile(`${own.dir}/narrow.yaml`, policy);
  await cli(own, "policy", "apply", "-f", `${own.dir}/narrow.yaml`, "--yes");

  const stranger = clientOf(t, own, await issue(own, "stranger"));
  assert.deepEqual(await stranger.health({ timeout: 90_000 }), { ok: true, reason: "" });

  const worker = clientOf(t, own, await issue(own, "worker"));
  await assert.rejects(collect(worker.groups.listDead("open")), { code: "denied", message: /there may be more/ });
  assert.equal((await worker.groups.describe("open")).lag.incomplete, true);
});

test("state and health follow the connection", async (t) => {
  const proxy = await proxyOf(t, broker.options.servers[0]);
  const client = clientOf(t, broker, proxy.options);
  assert.equal(client.state, "idle");

  const subscribed = client.subscribe("state.>");
  assert.equal(client.state, "connecting");
  await subscribed;
  assert.equal(client.state, "connected");

  proxy.down = true;
  proxy.cut();
  await until("it notices", () => client.state === "reconnecting");
  assert.match((await client.health({ timeout: 50 })).reason, /timed out: connect/);

  proxy.down = false;
  await until("it is healthy", async () => (await client.health()).ok);

  void client.close();
  assert.deepEqual([client.state, (await client.health()).ok], ["closed", false]);

  const wrong = clientOf(t, broker, { certFile: "/no/such" });
  assert.match((await wrong.health()).reason, /no such file/);
  assert.equal(wrong.state, "refused");
});

test("with a default broker, a module's client carries nothing from one test to the next", async (t) => {
  const before = { ...process.env };
  const client = new Client({ timeout: 90_000 });
  const { groups } = client;
  const explicit = clientOf(t, broker);

  for (const round of range(2)) {
    const own = await startBroker({ asDefault: true });
    t.after(own.stop);

    const ack = await client.publish("isolated", round, { idempotencyKey: "same" });
    assert.deepEqual([ack.offset, ack.duplicate], [0, false]);
    assert.equal((await explicit.publish("isolated", "")).offset, Number(round));

    await groups.create("isolated", { topics: ["isolated"] });
    const forgotten = client.consume("isolated", () => {});
    await settled(client, "isolated");
    if (round === "0") await assert.rejects(startBroker({ asDefault: true }), /another broker is the default/);

    await own.stop();
    await forgotten;
  }
  assert.deepEqual({ ...process.env }, before);
});
