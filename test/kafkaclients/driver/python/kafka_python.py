"""The driver for kafka-python."""

import logging
import ssl

from kafka import KafkaConsumer, KafkaProducer, TopicPartition, errors

import driver

TIMEOUT_MS = 240_000


class Context(ssl.SSLContext):
    """Avoids a fault of kafka-python 2.0: it catches only SSLError here, and after any other error it hangs for ever.

    That happens when it connects to a process that is being killed.
    """

    def wrap_socket(self, *args, **options):
        try:
            secure = super().wrap_socket(*args, **options)
            secure.getpeername()
            return secure
        except OSError as error:
            raise ssl.SSLError(str(error)) from error


def connect(kind, job, **settings):
    if job["Defaults"]:
        return kind(bootstrap_servers=job["Brokers"], security_protocol="SSL", ssl_cafile=job["CA"],
                    ssl_certfile=job["Cert"], ssl_keyfile=job["Key"], **settings)

    context = Context(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(job["CA"])
    context.load_cert_chain(job["Cert"], job["Key"])
    while True:
        try:
            return kind(bootstrap_servers=job["Brokers"], security_protocol="SSL", ssl_context=context,
                        api_version_auto_timeout_ms=TIMEOUT_MS, **settings)
        except (errors.NoBrokersAvailable, errors.UnrecognizedBrokerVersion) as error:  # a handshake took too long
            driver.print_error(error)


def produce(job):
    codec = None if job["Compression"] == "none" else job["Compression"]
    settings = driver.unless_defaults(job, retries=100_000, max_in_flight_requests_per_connection=1, linger_ms=5,
                                      request_timeout_ms=TIMEOUT_MS, max_block_ms=TIMEOUT_MS, compression_type=codec)
    producer = connect(KafkaProducer, job, **settings)
    for number, key, value, headers, time_ms in driver.records():
        sent = producer.send(job["Topic"], key=key, value=value, headers=headers, timestamp_ms=time_ms)
        sent.add_callback(lambda n, answer: driver.print_answer(n, answer.offset, None), number)
        sent.add_errback(lambda n, error: driver.print_answer(n, 0, error), number)
    producer.flush()
    producer.close()


def consume(job):
    consumer = connect(KafkaConsumer, job, auto_offset_reset="earliest")
    consumer.assign([TopicPartition(job["Topic"], 0)])
    read(consumer)


def join(job):
    timers = driver.unless_defaults(job, session_timeout_ms=6000, heartbeat_interval_ms=300,
                                    auto_commit_interval_ms=300)
    consumer = connect(KafkaConsumer, job, auto_offset_reset="earliest", group_id=job["Topic"], **timers)
    consumer.subscribe([job["Topic"]])
    read(consumer)


def read(consumer):
    while True:
        try:
            for m in consumer:
                driver.print_read(m.partition, m.offset, m.key, m.value, m.headers, m.timestamp)
        except errors.KafkaConnectionError as error:  # kafka-python 3.0 passes some of these on to the program.
            driver.print_error(error)
        except ValueError as error:
            # kafka-python 2.0 trips once over a connection that was closed while it had something to send.
            if "Invalid file object" not in str(error):
                raise


logging.basicConfig()
driver.run(produce=produce, consume=consume, join=join)
