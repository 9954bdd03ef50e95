#!/usr/bin/env python3
"""Publishes and consumes through the HTTPS API, with the standard library only. See ../README.md.

    service.py publish TOPIC    publishes each line of standard input, and prints it once it is acknowledged
    service.py consume GROUP    prints the body of each record
"""
import http.client
import itertools
import json
import os
import ssl
import sys
import time
import urllib.parse
import uuid

RETRY_SECONDS = 300  # less than the ten minutes for which the broker knows an Idempotency-Key


class Waxwing:
    """Keeps a connection to one node, and moves to the next node when a call fails."""

    def __init__(self):
        tls = ssl.create_default_context(cafile=os.environ["WAXWING_CA"])
        tls.load_cert_chain(os.environ["WAXWING_CERT"], os.environ["WAXWING_KEY"])
        urls = os.environ.get("WAXWING_API", "https://localhost:7422").split(",")
        self.nodes = itertools.cycle(
            http.client.HTTPSConnection(urllib.parse.urlsplit(url).netloc, context=tls, timeout=60) for url in urls)
        self.node = next(self.nodes)

    def post(self, path, body=None, headers=None):
        deadline = time.monotonic() + RETRY_SECONDS
        while True:
            try:
                self.node.request("POST", path, body, headers or {})
                response = self.node.getresponse()
                text = response.read().decode()
                if response.status == 200:
                    return json.loads(text)
                problem, retry = text, response.status in (429, 503, 504)
            except (OSError, http.client.HTTPException) as error:
                problem, retry = error, True
            if not retry or time.monotonic() > deadline:
                raise RuntimeError(f"{path}: {problem}")
            print(f"trying again: {problem}", file=sys.stderr)
            self.node.close()
            self.node = next(self.nodes)
            time.sleep(0.25)


def publish(api, topic):
    for line in sys.stdin:
        body = line.rstrip("\n")
        # Every retry has the same key, so the record is stored once.
        headers = {"Content-Type": "text/plain", "Idempotency-Key": str(uuid.uuid4())}
        api.post(f"/v1/topics/{topic}/records", body.encode(), headers)
        print(body, flush=True)


def handle(record):
    """Does the work of the service. A record can come more than once."""
    print(record["body"], flush=True)


def consume(api, group):
    while True:
        leases = []
        for record in api.post(f"/v1/groups/{group}/take?max=10&wait=20s")["records"]:
            try:
                handle(record)
                outcome = {"action": "ack"}
            except Exception as error:
                print(f"offset {record['offset']}: {error!r}", file=sys.stderr)
                outcome = {"action": "nack", "reason": repr(error)}
            leases.append({"lease": record["lease"], **outcome})
        if not leases:
            continue
        body = json.dumps({"leases": leases})
        for result in api.post(f"/v1/groups/{group}/settle", body, {"Content-Type": "application/json"})["results"]:
            if result["outcome"] != "done":
                print(result["error"]["detail"], file=sys.stderr)


if __name__ == "__main__":
    commands = {"publish": publish, "consume": consume}
    if len(sys.argv) != 3 or sys.argv[1] not in commands:
        sys.exit(__doc__)
    commands[sys.argv[1]](Waxwing(), sys.argv[2])
