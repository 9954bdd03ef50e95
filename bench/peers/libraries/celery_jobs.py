"""Does the jobs with Celery on one broker, and prints a line of JSON for each. ../library.go explains them.

The workers import this file too. Only the broker settings differ between Waxwing and RabbitMQ.
"""

import json
import multiprocessing
import os
import ssl
import subprocess
import sys
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path

from celery import Celery

if __name__ == "__main__":
    os.environ["PEERS_TASK"] = sys.argv[1]

task = json.loads(os.environ["PEERS_TASK"])
PATIENCE = 300
CONCURRENCY = 4  # of a worker, and the number of senders that work at once
BODY = "x" * task["Size"]
LINE = "{:10d} {:20.6f}\n"  # A task notes its number and the time. The file's size thus counts the tasks.

app = Celery("peers")
app.conf.task_acks_late = os.environ.get("PEERS_ACKS") == "late"

if task["Library"] == "waxwing-mq":
    app.conf.broker_transport = "waxwing_mq.kombu:Transport"
    app.conf.broker_url = f"waxwing://{task['Server']}"
    app.conf.broker_transport_options = {"cert": task["Cert"], "key": task["Key"], "ca": task["CA"]}
else:
    files = {"certfile": task["Cert"], "keyfile": task["Key"], "ca_certs": task["CA"]}
    app.conf.broker_url = f"amqp://{task['Server']}"
    app.conf.broker_use_ssl = files | {"cert_reqs": ssl.CERT_REQUIRED, "server_hostname": "localhost"}
    app.conf.broker_transport_options = {"confirm_publish": True}
    app.conf.task_default_queue_type = "quorum"


@app.task(name="note")
def note(journal, number, body):
    assert body == BODY, f"task {number} has changed"
    with open(journal, "a") as file:
        file.write(LINE.format(number, time.monotonic()))


def send(journal, numbers):
    for number in numbers:
        note.delay(str(journal), number, BODY)


def send_at_once(journal, count):
    """Sends from several processes, as the workers of a web server do."""
    shares = [(journal, range(first, count, CONCURRENCY)) for first in range(CONCURRENCY)]
    with multiprocessing.get_context("fork").Pool(CONCURRENCY) as senders:
        senders.starmap(send, shares)


def cpu_of(pid):
    """Returns the CPU seconds of a process and of all its children, running or ended."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    ticks = sum(int(field) for field in fields[11:15])  # utime, stime, cutime and cstime
    children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    return ticks / os.sysconf("SC_CLK_TCK") + sum(cpu_of(child) for child in children)


@contextmanager
def worker(pool, acks):
    command = [sys.executable, "-m", "celery", "--quiet", "--app", Path(__file__).stem, "worker"]
    command += ["--pool", pool, "--concurrency", str(CONCURRENCY), "--loglevel", "error"]
    env = os.environ | {"PEERS_ACKS": acks, "C_FORCE_ROOT": "1", "PYTHONWARNINGS": "ignore"}

    with subprocess.Popen(command, cwd=Path(__file__).parent, env=env, stdout=subprocess.DEVNULL) as process:
        try:
            yield process
        finally:
            process.terminate()


def await_tasks(process, journal, count):
    deadline = time.monotonic() + PATIENCE
    while not journal.exists() or journal.stat().st_size < count * len(LINE.format(0, 0)):
        assert process.poll() is None, "the worker has ended"
        assert time.monotonic() < deadline, f"fewer than {count} tasks have run"
        time.sleep(0.02)


def report(job, count, seconds, cpu):
    print(json.dumps({"Job": job, "Records": count, "Seconds": seconds, "CPU": cpu}), flush=True)


def report_work(job, journal, count, cpu):
    """Reports the rate between the first task and the last one. Each must have run once."""
    rows = [line.split() for line in journal.read_text().splitlines()]
    assert sorted(int(number) for number, _ in rows) == list(range(count)), "a task is missing, or ran twice"

    times = [float(moment) for _, moment in rows]
    report(job, count - 1, max(times) - min(times), cpu)


def work_off(journal, count, pool, acks):
    """Starts a worker for tasks that are waiting."""
    with worker(pool, acks) as process:
        await_tasks(process, journal, 1)
        before = cpu_of(process.pid)
        await_tasks(process, journal, count)
        cpu = cpu_of(process.pid) - before

    report_work(f"work, {pool}, {acks} acks", journal, count, cpu)


def main(folder, count):
    with worker("prefork", "early") as process:
        send(folder / "warm-up", range(count // 8 + 1))
        await_tasks(process, folder / "warm-up", count // 8 + 1)

        before = cpu_of(os.getpid())
        send_at_once(folder / "both", count)
        await_tasks(process, folder / "both", count)
        cpu = cpu_of(os.getpid()) - before
    report_work("send and work", folder / "both", count, cpu)

    began = time.monotonic()
    before = time.process_time()
    send(folder / "sent", range(count))
    report("send", count, time.monotonic() - began, time.process_time() - before)
    work_off(folder / "sent", count, "prefork", "early")

    for pool, acks in ("prefork", "late"), ("threads", "early"), ("threads", "late"):
        journal = folder / f"{pool}-{acks}"
        send_at_once(journal, count)
        work_off(journal, count, pool, acks)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        main(Path(scratch), task["Slow"])
