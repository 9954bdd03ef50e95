"""The program that the suite in test/clients drives. That package describes its lines."""

import asyncio
import itertools
import json
import sys
from base64 import b64decode, b64encode
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any

import waxwing_mq as mq

Line = dict[str, Any]

EPOCH, MS = datetime(1970, 1, 1, tzinfo=UTC), timedelta(milliseconds=1)

client = mq.AsyncClient(timeout=int(sys.argv[1]) / 1000) if sys.argv[1:] else mq.AsyncClient()
in_order = asyncio.Lock()
tasks: dict[int, asyncio.Task[None]] = {}
handlers: dict[int, asyncio.Future[Line]] = {}
numbers = itertools.count(1)


def write(command: Line, result: Line) -> None:
    print(json.dumps({"id": command["id"], **result}, default=lambda data: b64encode(data).decode()), flush=True)


def decoded(text: str | None) -> bytes | None:
    return None if text is None else b64decode(text)


def content_of(command: Line) -> Line:
    headers = [(header["Name"], decoded(header["Value"])) for header in command.get("headers", [])]
    return {"body": decoded(command["body"]), "key": decoded(command["key"]), "headers": headers}


def record_of(command: Line) -> Line:
    record = content_of(command) | {name: command[name] for name in ("partition", "expect_offset") if name in command}
    if "idempotency_key" in command:
        record["idempotency_key"] = command["idempotency_key"]
    if "ttl" in command:
        record["ttl"] = command["ttl"] * MS
    if "event_time" in command:
        record["event_time"] = EPOCH + command["event_time"] * MS
    return record


def acked(ack: mq.Ack) -> Line:
    return {"partition": ack.partition, "offset": ack.offset, "duplicate": ack.duplicate}


def received(m: mq.Message | mq.Request | mq.Reply) -> Line:
    result: Line = {"key": m.key, "body": m.body, "headers": [{"Name": n, "Value": v} for n, v in m.headers]}
    if m.event_time:
        result["event_time"] = (m.event_time - EPOCH) // MS
    if isinstance(m, mq.Reply):
        return result | {"publisher": m.responder}
    if isinstance(m, mq.Message):
        origin = m.origin and m.origin._asdict() | {"time": None}
        result |= {"partition": m.partition, "offset": m.offset, "origin": origin}
    if isinstance(m, mq.Delivery):
        result["attempt"] = m.attempt
    return result | {"topic": m.topic, "publisher": m.publisher}


async def handle(command: Line, message: mq.Delivery | mq.Request) -> mq.Response:
    number = next(numbers)
    handlers[number] = asyncio.get_running_loop().create_future()
    write(command, received(message) | {"handler": number})
    end = await handlers[number]
    match end["op"]:
        case "fail":
            raise RuntimeError(end["reason"])
        case "retry":
            raise mq.Retry(end["reason"], delay=end["delay"] / 1000)
        case "reject":
            raise mq.Reject(end["reason"])
        case "forward":
            await client.send(end["name"], **record_of(end))
            await client.flush()
    return mq.Response(**content_of(end))


async def call(command: Line) -> Line:
    name = command.get("name", "")
    match command["op"]:
        case "connect":
            await client.connect()
        case "publish" if command.keys() & {"idempotency_key", "expect_offset"}:
            return acked(await client.publish(name, **record_of(command)))
        case "publish":
            async with in_order:
                receipt = await client.send(name, **record_of(command))
            return acked(await receipt)
        case "send":
            await client.send(name, **record_of(command))
        case "atomic":
            return acked((await client.publish_atomic([mq.Record(name, **record_of(command))]))[0])
        case "schedule":
            scheduled = await client.schedule(name, when=command["delay"] * MS, **record_of(command))
            return {"offset": scheduled.id, "duplicate": scheduled.duplicate}
        case "request":
            return received(await client.request(name, **content_of(command)))
        case "subscribe":
            async with client.subscribe(name, start="earliest") as messages:
                async for message in messages:
                    write(command, received(message))
        case "consume":
            await client.consume(name, partial(handle, command), concurrency=command["concurrency"])
        case "respond":
            await client.respond(name, partial(handle, command))
    return {}


async def run(command: Line) -> None:
    try:
        result = await call(command) | {"outcome": "ok"}
    except asyncio.CancelledError:
        result = {"outcome": "ok"}
    except mq.WaxwingError as error:
        outcome = "rejected" if isinstance(error, mq.RejectedError) else "unknown"
        result = {"outcome": outcome, "code": error.code, "error": str(error)}
    del tasks[command["id"]]
    write(command, result)


async def main() -> None:
    lines = asyncio.StreamReader(limit=64 << 20)
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    async with asyncio.TaskGroup() as group, client:
        async for line in lines:
            command = json.loads(line)
            if command["op"] in ("return", "fail", "retry", "reject", "forward"):
                if not (handler := handlers.pop(command["id"])).cancelled():
                    handler.set_result(command)
            elif command["op"] != "stop":
                tasks[command["id"]] = group.create_task(run(command))
            elif task := tasks.get(command["id"]):
                asyncio.get_running_loop().call_soon(task.cancel)  # After the task has begun.


if __name__ == "__main__":
    asyncio.run(main())
