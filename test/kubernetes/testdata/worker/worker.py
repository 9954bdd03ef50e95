"""The replica of TestPodsNeedNoSecret in Python. It does what main.go does, with the files of the sidecar."""

import itertools
import os
import socket
import threading
import time
import traceback

import waxwing_mq

POD = socket.gethostname()


def publish_jobs(client: waxwing_mq.Client) -> None:
    try:
        for n in itertools.count():
            client.publish("shop.orders.jobs", f"{POD}/{n}")
            time.sleep(0.1)
    except Exception:
        # An exception in a thread would not end the process, and the test would not notice it.
        traceback.print_exc()
        os._exit(1)


def main() -> None:
    with waxwing_mq.Client() as client:

        def report(job: waxwing_mq.Delivery) -> None:
            client.publish("shop.orders.done", f"{POD} {job.text()}")

        threading.Thread(target=publish_jobs, args=(client,), daemon=True).start()
        client.consume("shop.orders.workers", report, handle_signals=True)


if __name__ == "__main__":
    main()
