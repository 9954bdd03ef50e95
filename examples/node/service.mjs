#!/usr/bin/env node
// Publishes and consumes through the HTTPS API, without packages. See ../README.md.
//
//   service.mjs publish TOPIC    publishes each line of standard input, and prints it once it is acknowledged
//   service.mjs consume GROUP    prints the body of each record
import { randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import https from "node:https";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

const retryMs = 300_000; // less than the ten minutes for which the broker knows an Idempotency-Key
const nodes = (process.env.WAXWING_API ?? "https://localhost:7422").split(",");
const agent = new https.Agent({
  keepAlive: true,
  ca: readFileSync(process.env.WAXWING_CA),
  cert: readFileSync(process.env.WAXWING_CERT),
  key: readFileSync(process.env.WAXWING_KEY),
});

async function postOnce(url, body, headers) {
  const options = { method: "POST", agent, headers, signal: AbortSignal.timeout(60_000) };
  const response = await new Promise((resolve, reject) => {
    https.request(url, options, resolve).on("error", reject).end(body);
  });
  return { status: response.statusCode, answer: await text(response) };
}

// post moves to the next node when a call fails.
async function post(path, body, headers) {
  const deadline = Date.now() + retryMs;
  for (;;) {
    const { status, answer } = await postOnce(nodes[0] + path, body, headers)
      .catch((error) => ({ status: 0, answer: error }));
    if (status === 200) return JSON.parse(answer);
    if (![0, 429, 503, 504].includes(status) || Date.now() > deadline) throw new Error(`${path}: ${answer}`);
    console.error(`trying again: ${answer}`);
    nodes.push(nodes.shift());
    await sleep(250);
  }
}

async function publish(topic) {
  for await (const line of createInterface({ input: process.stdin })) {
    // Every retry has the same key, so the record is stored once.
    await post(`/v1/topics/${topic}/records`, line, { "Content-Type": "text/plain", "Idempotency-Key": randomUUID() });
    console.log(line);
  }
}

// handle does the work of the service. A record can come more than once.
async function handle(record) {
  console.log(record.body);
}

async function consume(group) {
  for (;;) {
    const { records } = await post(`/v1/groups/${group}/take?max=10&wait=20s`);
    if (records.length === 0) continue;
    const leases = [];
    for (const record of records) {
      try {
        await handle(record);
        leases.push({ lease: record.lease, action: "ack" });
      } catch (error) {
        console.error(`offset ${record.offset}: ${error}`);
        leases.push({ lease: record.lease, action: "nack", reason: String(error) });
      }
    }
    const body = JSON.stringify({ leases });
    const { results } = await post(`/v1/groups/${group}/settle`, body, { "Content-Type": "application/json" });
    for (const result of results) {
      if (result.outcome !== "done") console.error(result.error.detail);
    }
  }
}

const command = { publish, consume }[process.argv[2]];
if (!command || process.argv.length !== 4) {
  console.error("usage: service.mjs publish TOPIC | consume GROUP");
  process.exit(2);
}
await command(process.argv[3]);
