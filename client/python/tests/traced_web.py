"""The first service of the trace that test/clients follows. It prints each span as a line of JSON."""

import json
import socket
import sys

import uvicorn
from fastapi import FastAPI
from opentelemetry import trace
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import ConsoleSpanExporter, SimpleSpanProcessor

from waxwing_mq import AsyncClient
from waxwing_mq.otel import Tracer

topic = sys.argv[1]
client = AsyncClient(tracer=Tracer())
app = FastAPI()


@app.post("/orders")
async def order() -> None:
    await client.publish(topic, "3 apples", idempotency_key="order")
    await client.schedule(topic, "reminder", when=3600, idempotency_key="order")


def line_of(span: ReadableSpan) -> str:
    fields = {
        "name": span.name,
        "kind": span.kind.name.lower(),
        "trace": trace.format_trace_id(span.context.trace_id),
        "id": trace.format_span_id(span.context.span_id),
        "parent": span.parent and trace.format_span_id(span.parent.span_id),
        "attributes": dict(span.attributes or {}),
    }
    return json.dumps(fields) + "\n"


provider = TracerProvider()
provider.add_span_processor(SimpleSpanProcessor(ConsoleSpanExporter(formatter=line_of)))
trace.set_tracer_provider(provider)

# The test passes the listening socket.
uvicorn.Server(uvicorn.Config(app, log_level="warning")).run([socket.socket(fileno=3)])
