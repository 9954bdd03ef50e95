#!/usr/bin/env node
// Publishes and consumes with the library waxwing-mq. See ../README.md.
//
//   service.mjs publish TOPIC    publishes each line of standard input, and prints it once it is acknowledged
//   service.mjs consume GROUP    prints the body of each record
import { createInterface } from "node:readline";
import { Client } from "waxwing-mq";

const show = (body) => process.stdout.write(Buffer.concat([body, Buffer.from("\n")]));

async function handle(record) {
  // Do your own work here. A record can come more than once.
  show(record.body ?? Buffer.alloc(0));
}

const client = new Client();
const [command, name, ...rest] = process.argv.slice(2);
if (!["publish", "consume"].includes(command) || !name || rest.length > 0) {
  console.error("usage: service.mjs publish TOPIC | consume GROUP");
  process.exit(2);
}
if (command === "publish") {
  for await (const line of createInterface(process.stdin.setEncoding("latin1"))) {
    const body = Buffer.from(line, "latin1"); // the bytes as they came
    await client.publish(name, body);
    show(body);
  }
} else {
  for (const signal of ["SIGTERM", "SIGINT"]) process.once(signal, () => client.close());
  await client.consume(name, handle);
}
await client.close();
