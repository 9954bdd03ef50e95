"""The driver for aiokafka."""

import asyncio
import functools
import logging

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.helpers import create_ssl_context

import driver

TIMEOUT_MS = 240_000


def connect(kind, job, **settings):
    context = create_ssl_context(cafile=job["CA"], certfile=job["Cert"], keyfile=job["Key"])
    return kind(bootstrap_servers=job["Brokers"], security_protocol="SSL", ssl_context=context,
                **driver.unless_defaults(job, request_timeout_ms=TIMEOUT_MS), **settings)


async def records():
    """Is driver.records, and lets the client work while it waits for input."""
    lines = driver.records()
    while record := await asyncio.to_thread(next, lines, None):
        number, key, value, headers, time_ms = record
        yield number, {"key": key, "value": value, "headers": headers, "timestamp_ms": time_ms}


def print_answer(number, sent):
    error = sent.exception()
    driver.print_answer(number, 0 if error else sent.result().offset, error)


async def produce(job):
    codec = None if job["Compression"] == "none" else job["Compression"]
    settings = driver.unless_defaults(job, enable_idempotence=job["Idempotent"], compression_type=codec)
    async with connect(AIOKafkaProducer, job, **settings) as producer:
        async for number, record in records():
            try:
                sent = await producer.send(job["Topic"], **record)
            except Exception as error:  # The client refuses a record at once while it knows that the topic is gone.
                driver.print_answer(number, 0, error)
                continue
            sent.add_done_callback(functools.partial(print_answer, number))


async def transact(job):
    topic, is_open = job["Topic"], False
    producer = connect(AIOKafkaProducer, job, transactional_id=topic, transaction_timeout_ms=TIMEOUT_MS)
    await producer.start()
    async for number, record in records():
        if not is_open:
            await producer.begin_transaction()
        end = {b"commit": producer.commit_transaction, b"abort": producer.abort_transaction}.get(record["key"])
        is_open, offset = end is None, 0
        if is_open:
            offset = (await producer.send_and_wait(topic, **record)).offset
        else:
            await producer.send_offsets_to_transaction({TopicPartition(topic, 0): number}, topic)
            await end()
        driver.print_answer(number, offset, None)
    if is_open:
        await producer.commit_transaction()
    await producer.stop()


async def read(job):
    joins = job["Action"] == "join"
    timers = driver.unless_defaults(job, session_timeout_ms=6000, heartbeat_interval_ms=300,
                                    auto_commit_interval_ms=300)
    consumer = connect(AIOKafkaConsumer, job, auto_offset_reset="earliest", group_id=job["Topic"] if joins else None,
                       isolation_level="read_committed" if job["ReadCommitted"] else "read_uncommitted", **timers)
    if joins:
        consumer.subscribe([job["Topic"]])
    else:
        consumer.assign([TopicPartition(job["Topic"], 0)])
    await consumer.start()
    if not joins:  # If ListOffsets is denied, aiokafka only logs that, and asks again for ever.
        consumer.seek(TopicPartition(job["Topic"], 0), 0)
    async for m in consumer:
        driver.print_read(m.partition, m.offset, m.key, m.value, m.headers, m.timestamp)


def blocking(action):
    return lambda job: asyncio.run(action(job))


logging.basicConfig()
driver.run(produce=blocking(produce), transact=blocking(transact), consume=blocking(read), join=blocking(read))
