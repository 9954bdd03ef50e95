// The parent publishes before and after eight workers, which load this same file and close their clients.
const cluster = require("node:cluster");
const { once } = require("node:events");
const { isMainThread, Worker } = require("node:worker_threads");
const { Client } = require("waxwing-mq");

const client = new Client();
const mode = process.env.MODE;

async function parent() {
  await client.publish(mode, "before");
  const start = (env) => (mode === "cluster" ? cluster.fork(env) : new Worker(__filename, { env }));
  await Promise.all([0, 1, 2, 3, 4, 5, 6, 7].map((n) => once(start({ ...process.env, N: `${n}` }), "exit")));
  await client.publish(mode, "after");
}

async function worker() {
  await client.publish(mode, process.env.N);
  await client.close();
  cluster.worker?.disconnect();
}

cluster.isPrimary && isMainThread ? parent() : worker();
