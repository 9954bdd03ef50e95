#!/usr/bin/env python3
"""Publishes and consumes with the library waxwing_mq. See ../README.md.

service.py publish TOPIC    publishes each line of standard input, and prints it once it is acknowledged
service.py consume GROUP    prints the body of each record
"""

import sys

import waxwing_mq


def show(body: bytes) -> None:
    sys.stdout.buffer.write(body + b"\n")
    sys.stdout.buffer.flush()


def handle(record: waxwing_mq.Delivery) -> None:
    # Do your own work here. A record can come more than once.
    show(record.body or b"")


with waxwing_mq.Client() as client:
    match sys.argv[1:]:
        case ["publish", topic]:
            for line in sys.stdin.buffer:
                body = line.removesuffix(b"\n")
                client.publish(topic, body)
                show(body)
        case ["consume", group]:
            client.consume(group, handle, handle_signals=True)
        case _:
            sys.exit(__doc__)
