import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { Reject } from "waxwing-mq";
import { startBroker } from "waxwing-mq/testing";
import { binary, cli, clientOf, fill, range, settled, test, texts, until } from "./support.mjs";

/** Starts three nodes, and returns them with the leader first. */
async function start(t) {
  const broker = await startBroker({ nodes: 3 });
  t.after(broker.stop);
  const { leader } = JSON.parse(await cli(broker, "cluster", "status", "-o", "json"));
  const nodes = broker.nodes.toSorted((a, b) => (b.id === leader) - (a.id === leader));
  assert.equal(nodes[0].id, leader);
  return { broker, nodes, servers: nodes.map((node) => node.client) };
}

test("nothing is lost or doubled while one node after the other is killed and restarted", async (t) => {
  const { broker, nodes, servers } = await start(t);
  const client = clientOf(t, broker, { servers });
  await fill(client, "t", []);
  const [subscription, handled, acks] = [await client.subscribe("t"), new Set(), []];
  void client.consume("t", async (d) => handled.add(d.text()), { concurrency: 4 });
  const publisher = setInterval(() => range(10).map(() => acks.push(client.publish("t", `${acks.length}`))), 5);
  const progress = (goal) => until("records are handled", () => handled.size > goal);
  const restarted = [];
  try {
    for (const node of nodes.slice(0, 2)) {
      await progress(acks.length);
      process.kill(node.pid, "SIGKILL");
      await progress(acks.length);
      restarted.push(spawn(binary, ["serve", "-c", `${broker.dir}/${node.id}.yaml`], { stdio: "ignore" }));
    }
    clearInterval(publisher);
    const want = range(acks.length);
    assert.deepEqual(
      (await Promise.all(acks)).map((ack) => `${ack.offset}`),
      want,
    );
    assert.deepEqual(await texts(client, "t"), want);
    for (const i of want) assert.equal((await subscription.read()).text(), i);
    await settled(client, "t");
    assert.equal(handled.size, want.length);
  } finally {
    clearInterval(publisher);
    await Promise.all(restarted.map((child) => child.kill("SIGKILL") && once(child, "exit")));
  }
});

test("an idle worker and a publisher leave a frozen node", async (t) => {
  const { broker, nodes, servers } = await start(t);
  const [worker, publisher] = [clientOf(t, broker, { servers }), clientOf(t, broker, { servers })];
  await fill(publisher, "t", ["before"]);
  const got = [];
  void worker.consume("t", (d) => got.push(d.text()));
  await settled(worker, "t");

  // On a slow machine, another server than the first may have answered sooner.
  const { members } = JSON.parse(await cli(broker, "group", "show", "t", "-o", "json"));
  const frozen = nodes.find((node) => node.id === members.list[0].node);
  process.kill(frozen.pid, "SIGSTOP");
  // The client counts ticks of 250 ms, so these slow down with it on a loaded machine.
  let ticks = 0;
  const ticker = setInterval(() => worker.warnings.length === 0 && ticks++, 250);
  try {
    assert.equal((await publisher.publish("t", "after")).offset, 1);
    await until("the worker has moved", () => got.includes("after"));
    assert.match(worker.warnings[0].message, /does not respond/);
    assert.ok(ticks <= 60, `it took ${ticks / 4} s`);
  } finally {
    clearInterval(ticker);
    process.kill(frozen.pid, "SIGKILL");
  }
});

test("jobs that are aborted while there is no majority keep their only attempt", async (t) => {
  const { broker, nodes, servers } = await start(t);
  const client = clientOf(t, broker, { servers });
  await fill(client, "t", range(4), { maxDeliver: 1 });

  // A handler that never takes its signal does all its work, so its job must not come again.
  await fill(client, "deaf", ["x"], { maxDeliver: 1 });
  const outage = Promise.withResolvers();
  let deafRuns = 0;
  void client.consume("deaf", () => ++deafRuns && outage.promise);
  await until("it runs", () => deafRuns === 1);

  const jobs = [];
  const handler = async (job) => {
    jobs.push(job);
    if (jobs.length > 4) return;

    await once(job.signal, "abort");
    if (job.offset === 3) return;
    if (job.offset === 1) throw new Reject("no use", { cause: job.signal.reason });
    throw job.offset === 0 ? new Error("the driver's own word for an abort") : job.signal.reason;
  };
  void client.consume("t", handler, { concurrency: 4 });
  await until("all run", () => jobs.length === 4);

  for (const { pid } of nodes.slice(1)) process.kill(pid, "SIGSTOP");
  try {
    await until("the health check fails", async () => !(await client.health()).ok);
    await until("all are aborted", () => jobs.every((job) => job.signal.aborted));
  } finally {
    for (const { pid } of nodes.slice(1)) process.kill(pid, "SIGCONT");
  }

  await settled(client, "t");
  outage.resolve();
  await settled(client, "deaf");
  assert.equal(deafRuns, 1);
  assert.equal((await client.health({ timeout: 90_000 })).ok, true);

  const again = jobs.slice(4).map((job) => `${job.offset} ${job.attempt}`);
  assert.deepEqual(new Set(again), new Set(["0 1", "1 1", "2 1", "3 1"]));
  assert.equal(client.warnings.filter((warning) => warning.code === "handler_failed").length, 1);
});
