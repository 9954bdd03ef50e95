"""The program that the suite in test/clients drives. That package describes its lines."""

import argparse
import asyncio
import itertools
import json
import sys
import threading
from base64 import b64decode, b64encode
from collections.abc import Callable
from concurrent import futures
from contextlib import closing, suppress
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any

import waxwing_mq as mq
from waxwing_mq._worker import Worker

Line = dict[str, Any]

EPOCH, MS = datetime(1970, 1, 1, tzinfo=UTC), timedelta(milliseconds=1)

parser = argparse.ArgumentParser()
parser.add_argument("--blocking", action="store_true")
parser.add_argument("--eager", action="store_true")
parser.add_argument("timeout", nargs="?", type=lambda text: int(text) / 1000)
flags = parser.parse_args()
BLOCKING: bool = flags.blocking

client: Any = (mq.Client if BLOCKING else mq.AsyncClient)(timeout=flags.timeout)
consumers: dict[str, Any] = {}
fetched: dict[int, mq.Job] = {}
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


async def do(method: Callable[..., Any], *arguments: Any, **keywords: Any) -> Any:
    """Calls a method of either client. Those of the blocking one run in threads."""
    if BLOCKING:
        return await asyncio.to_thread(method, *arguments, **keywords)
    return await method(*arguments, **keywords)


async def outcome_of(pending: mq.Receipt | mq.Settlement) -> Any:
    return await (asyncio.to_thread(pending.result) if BLOCKING else pending)


async def listed(items: Any) -> list[Any]:
    return await asyncio.to_thread(list, items) if BLOCKING else [item async for item in items]


async def ask(command: Line, message: mq.Delivery | mq.Request) -> Line:
    """Reports a message, and returns the command that ends its handler."""
    number = next(numbers)
    handlers[number] = asyncio.get_running_loop().create_future()
    write(command, received(message) | {"handler": number})
    return await handlers[number]


def end_handler(end: Line) -> mq.Response:
    match end["op"]:
        case "fail":
            raise RuntimeError(end["reason"])
        case "retry":
            raise mq.Retry(end["reason"], delay=end["delay"] / 1000)
        case "reject":
            raise mq.Reject(end["reason"])
        case "postpone":
            raise mq.Postpone(end["delay"] / 1000)
    return mq.Response(**content_of(end))


async def handle(command: Line, message: mq.Delivery | mq.Request) -> mq.Response:
    end = await ask(command, message)
    while end["op"] == "hang":
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
    if end["op"] == "forward":
        async with client.publish_set() as results:
            await results.add(end["name"], **record_of(end))
    return end_handler(end)


def handle_blocking(loop: asyncio.AbstractEventLoop, command: Line, message: mq.Delivery | mq.Request) -> mq.Response:
    asked = asyncio.run_coroutine_threadsafe(ask(command, message), loop)
    while not futures.wait([asked], timeout=0.1).done:
        if isinstance(message, mq.Delivery) and message.lease_lost:
            raise RuntimeError("the lease is lost")

    end = asked.result()
    if end["op"] == "hang":
        threading.Event().wait()
    if end["op"] == "forward":
        with client.publish_set() as results:
            results.add(end["name"], **record_of(end))
    return end_handler(end)


async def work(method: Callable[..., Any], command: Line, **options: Any) -> None:
    """Runs `consume` or `respond` until the task is cancelled."""
    name = command["name"]
    if not BLOCKING:
        await method(name, partial(handle, command), **options)
        return

    handler = partial(handle_blocking, asyncio.get_running_loop(), command)
    worker = asyncio.create_task(do(method, name, handler, **options))
    try:
        await asyncio.shield(worker)
    except asyncio.CancelledError:
        # A signal or `close` would stop all workers. This does what a signal does, but only to one.
        for stream in list(client._core().engine.streams.values()):
            if isinstance(stream, Worker) and name in stream.what.split():
                stream.request_stop()
        await worker


async def subscribe(command: Line) -> None:
    with closing(await do(client.subscribe, command["name"], start="earliest")) as messages:
        while message := await (asyncio.to_thread(next, messages, None) if BLOCKING else anext(messages, None)):
            write(command, received(message))


async def fetch(group: str, count: int, wait: timedelta) -> Line:
    if group not in consumers:
        consumers[group] = await do(client.open_consumer, group)

    jobs = {next(numbers): job for job in await do(consumers[group].fetch, count, wait=wait)}
    fetched.update(jobs)
    return {"items": [received(job) | {"handler": number} for number, job in jobs.items()]}


async def settle(command: Line) -> None:
    job = fetched[command["number"]]
    match command["action"]:
        case "return":
            await outcome_of(job.ack())
        case "retry":
            await outcome_of(job.retry(command["reason"], delay=command["delay"] * MS))
        case "reject":
            await outcome_of(job.reject(command["reason"]))
        case "postpone":
            await outcome_of(job.postpone(command["delay"] * MS))
        case "release":
            job.release()


async def manage(op: str, name: str, number: int) -> Line:
    match op:
        case "state":
            return {"connected": client.state == "connected"}
        case "health":
            health = await do(client.health)
            return {} if health else {"outcome": "rejected", "error": health.reason}
        case "list_scheduled":
            return {"items": [{"offset": r.id, "topic": r.topic} for r in await listed(client.list_scheduled())]}
        case "cancel_scheduled":
            await do(client.cancel_scheduled, number)
        case "list_dead":
            dead = await listed(client.list_dead(name))
            items = [{"body": r.body, "offset": r.offset, "attempt": r.attempts, "reason": r.reason} for r in dead]
            return {"items": items}
        case "replay_dead" | "purge_dead":
            chosen = [r for r in await listed(client.list_dead(name)) if r.offset == number]
            return {"count": await do(getattr(client, op), name, chosen)}
        case "list_topics":
            return {"names": [topic.name for topic in await listed(client.list_topics(name))]}
        case "list_groups":
            return {"names": [group.name for group in await listed(client.list_groups())]}
        case "alter_topic":
            await do(client.alter_topic, name, max_age=number * MS)
        case "alter_group":
            await do(client.alter_group, name, max_deliver=number)
        case _:  # The other commands are named like their methods.
            await do(getattr(client, op), name)
    return {}


async def call(command: Line) -> Line:
    name = command.get("name", "")
    match command["op"]:
        case "connect":
            await do(client.connect)
        case "publish" if command.keys() & {"idempotency_key", "expect_offset"}:
            return acked(await do(client.publish, name, **record_of(command)))
        case "publish":
            async with in_order:
                receipt = await do(client.send, name, **record_of(command))
            return acked(await outcome_of(receipt))
        case "send":
            await do(client.send, name, **record_of(command))
        case "atomic":
            (ack,) = await do(client.publish_atomic, [mq.Record(name, **record_of(command))])
            return acked(ack)
        case "schedule":
            scheduled = await do(client.schedule, name, when=command["delay"] * MS, **record_of(command))
            return {"offset": scheduled.id, "duplicate": scheduled.duplicate}
        case "request":
            return received(await do(client.request, name, **content_of(command)))
        case "subscribe":
            await subscribe(command)
        case "consume":
            time_limit = command["time_limit"] * MS if "time_limit" in command else None
            await work(client.consume, command, concurrency=command["concurrency"], time_limit=time_limit)
        case "respond":
            await work(client.respond, command)
        case "fetch":
            return await fetch(name, command["number"], command["delay"] * MS)
        case "settle":
            await settle(command)
        case op:
            return await manage(op, name, command["number"])
    return {}


async def run(command: Line) -> None:
    try:
        result = {"outcome": "ok"} | await call(command)
    except asyncio.CancelledError:
        result = {"outcome": "ok"}
    except mq.WaxwingError as error:
        outcome = "rejected" if isinstance(error, mq.RejectedError) else "unknown"
        result = {"outcome": outcome, "code": error.code, "error": str(error)}
    tasks.pop(command["id"], None)  # An eager task may end before it is listed.
    write(command, result)


async def main() -> None:
    # Each open call of the blocking client needs a thread.
    asyncio.get_running_loop().set_default_executor(futures.ThreadPoolExecutor(1000))

    if flags.eager:
        asyncio.get_running_loop().set_task_factory(asyncio.eager_task_factory)

    lines = asyncio.StreamReader(limit=64 << 20)
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    async with asyncio.TaskGroup() as group:
        async for line in lines:
            command = json.loads(line)
            if command["op"] in ("return", "fail", "retry", "reject", "postpone", "forward", "hang"):
                if not (handler := handlers.pop(command["id"])).cancelled():
                    handler.set_result(command)
            elif command["op"] != "stop":
                tasks[command["id"]] = group.create_task(run(command))
            elif task := tasks.get(command["id"]):
                asyncio.get_running_loop().call_soon(task.cancel)  # After the task has begun.

        await do(client.close)


if __name__ == "__main__":
    asyncio.run(main())
