import { decodeRecord } from "./decode.js";
import { WaxwingError } from "./errors.js";
import { type Ack, type Call, encodeFields, type Message } from "./record.js";
import { checkHandler } from "./stream.js";
import type { FlatHeaders, Tracing } from "./tracehook.js";
import type { Part } from "./writer.js";

/** See "Idempotency keys" in PROTOCOL.md. */
const traceHeaders = ["traceparent", "tracestate", "baggage"].flatMap((name) => [name, `ce_${name}`]);

/** Leaves out the headers with these names, in any case. `names` must be in lower case. */
export function withoutHeaders(headers: FlatHeaders, names: string[]): FlatHeaders {
  const kept: FlatHeaders = [];
  for (let i = 0; i < headers.length; i += 2) {
    if (!names.includes(String(headers[i]).toLowerCase())) kept.push(...headers.slice(i, i + 2));
  }
  return kept;
}

export function checkTracer(tracer: Tracing | undefined): Tracing | undefined {
  if (tracer === undefined || typeof tracer?.startSend === "function") return tracer;
  throw new WaxwingError("invalid", "the option tracer must be a Tracer of waxwing-mq/otel");
}

/** Returns a handler whose runs have spans, if there is a tracer. */
export function tracedHandler<Job extends Message | Call, T>(
  tracer: Tracing | undefined,
  handler: (job: Job) => T,
  group?: string,
): (job: Job) => T | Promise<Awaited<T>> {
  if (!tracer) return handler;

  checkHandler(handler);
  return (job) => tracer.handle(job, group, () => handler(job));
}

/** Starts a span for each record, replaces its `bytes` by those with the span's context, and then calls `send`. */
export function sendTraced<T>(
  tracer: Tracing | undefined,
  records: Part[],
  send: () => Promise<T>,
  ackOf?: (result: T, index: number) => Ack | undefined,
): Promise<T> {
  if (!tracer) return send();

  const spans = records.map((record) => {
    const fields = decodeRecord(record.bytes);
    const span = tracer.startSend(record.topic, fields.headers ?? []);
    const encodeWith = (flat: FlatHeaders) => encodeFields({ ...fields, headers: flat.length > 0 ? flat : null });
    record.bytes = encodeWith(span.headers);

    // The digest omits trace headers, so that a repeat in another span matches.
    record.untraced = () => encodeWith(withoutHeaders(fields.headers ?? [], traceHeaders));
    return span;
  });

  const succeed = (result: T) => {
    for (const [i, span] of spans.entries()) span.succeed(ackOf?.(result, i));
    return result;
  };
  const fail = (error: unknown) => {
    for (const span of spans) span.fail(error);
    throw error;
  };

  try {
    return send().then(succeed, fail);
  } catch (error) {
    return fail(error);
  }
}
