// The second service of the trace that test/clients follows. It prints each span as a line of JSON.
import { SpanKind } from "@opentelemetry/api";
import { NodeTracerProvider, SimpleSpanProcessor } from "@opentelemetry/sdk-trace-node";
import { Client, Retry } from "waxwing-mq";
import { Tracer } from "waxwing-mq/otel";

function print([span], done) {
  const line = {
    name: span.name,
    kind: SpanKind[span.kind].toLowerCase(),
    trace: span.spanContext().traceId,
    id: span.spanContext().spanId,
    parent: span.parentSpanContext?.spanId,
    links: span.links.map((link) => link.context.spanId),
    attributes: span.attributes,
  };
  console.log(JSON.stringify(line));
  done({ code: 0 });
}

new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor({ export: print })] }).register();

const name = process.argv[2];
const client = new Client({ tracer: new Tracer() });
await client.consume(name, async (job) => {
  const price = await client.request(`${name}.prices`, job.body);
  await client.publish(`${name}.invoices`, price.body, { idempotencyKey: "invoice" });
  await client.schedule(`${name}.invoices`, "reminder", { delay: 3_600_000, idempotencyKey: "invoice" });
  if (job.attempt === 1) throw new Retry("the first attempt always fails");
});
