"""Forks, freezes, exits, and the README in a fresh environment."""

import os
import re
import signal
import socket
import subprocess
import sys
import threading
import urllib.error
import urllib.request
from pathlib import Path

import pytest
from support import PATIENCE, Proxy, bodies, line, numbers, program, running, settled, until

from waxwing_mq import Client

PACKAGE = Path(__file__).parents[1]
WORKER, PUBLISH, WEB, TEST = re.findall(r"```python\n(.*?)```", (PACKAGE / "README.md").read_text(), re.DOTALL)


def run(*command: str | Path, cwd: Path | None = None) -> subprocess.CompletedProcess[str]:
    done = subprocess.run(command, capture_output=True, text=True, timeout=2 * PATIENCE, cwd=cwd)
    assert done.returncode == 0, done.stdout + done.stderr
    return done


def test_forked_children_publish_and_the_parent_goes_on(waxwing: Client, name: str) -> None:
    source = f"""
        import os, sys, warnings, waxwing_mq
        warnings.filterwarnings("ignore", ".*multi-threaded")
        client = waxwing_mq.Client()
        subscription = client.subscribe("{name}")
        client.publish("{name}", "parent")
        session = client.connect()
        for i in range(5):
            if os.fork() == 0:
                if i < 4:
                    client.publish("{name}", str(i))
                if i % 2 == 0:
                    subscription.close()
                    client.close()
                sys.exit()
        assert [os.wait()[1] for _ in range(5)] == [0] * 5
        client.publish("{name}", "parent")
        assert len([subscription.next({PATIENCE}) for _ in range(6)]) == 6
        assert client.connect() is session
    """
    assert run(*program(source)).stderr == ""
    assert sorted(bodies(waxwing, name)) == [*numbers(4), "parent", "parent"]


def test_a_child_does_not_keep_the_connection_of_its_dead_parent(waxwing: Client, name: str) -> None:
    waxwing.create_topic(name)
    waxwing.create_group(name, name)
    source = f"""
        import os, sys, threading, waxwing_mq
        client = waxwing_mq.Client()
        threading.Thread(target=client.consume, args=("{name}", print)).start()
        while not client.describe_group("{name}").members:
            pass
        if os.fork() == 0:
            print("forked", flush=True)
            sys.stdin.read()
        os._exit(0)
    """
    with running(*program(source)) as process:
        assert line(process) == "forked"
        until(lambda: waxwing.describe_group(name).members == 0)


@pytest.mark.parametrize("connection", ["closed", "silent"])
def test_the_first_publish_after_a_freeze_succeeds(waxwing: Client, proxy: Proxy, name: str, connection: str) -> None:
    """The process finds its clock ten minutes ahead, and its connection dead."""
    source = f"""
        import sys, time
        clock, lost = time.monotonic, 0
        time.monotonic = lambda: clock() + lost
        import waxwing_mq
        client = waxwing_mq.Client(servers="{proxy.address}", discovery=False)
        print(client.publish("{name}", "before").offset, flush=True)
        sys.stdin.readline()
        lost = 600
        print(client.publish("{name}", "after").offset, flush=True)
    """
    with running(*program(source)) as process:
        assert line(process) == "0" and process.stdin
        process.send_signal(signal.SIGSTOP)
        proxy.cut() if connection == "closed" else proxy.forget()
        print(file=process.stdin, flush=True)
        process.send_signal(signal.SIGCONT)
        assert line(process) == "1"
    assert bodies(waxwing, name) == ["before", "after"]


@pytest.mark.parametrize("broker", ["up", "down"])
def test_records_are_sent_or_reported_at_exit(waxwing: Client, proxy: Proxy, name: str, broker: str) -> None:
    source = f"""
        import sys, waxwing_mq
        client = waxwing_mq.Client(servers="{proxy.address}", discovery=False)
        print(client.publish("{name}", "").offset, flush=True)
        sys.stdin.read()
        for i in range(1000):
            client.send("{name}", "")
    """
    with running(*program(source)) as process:
        line(process)
        proxy.down = broker == "down"
        proxy.cut()
        _, errors = process.communicate(timeout=PATIENCE)
    reported = sum(map(int, re.findall(r"(\d+) records are not acknowledged", errors)))
    assert (len(bodies(waxwing, name)), reported) == ((1001, 0) if broker == "up" else (1, 1000))


@pytest.mark.parametrize("options", [{}, {"servers": "127.0.0.1:1"}], ids=["publishing", "reconnecting"])
def test_nothing_outlives_closing(name: str, options: dict[str, str]) -> None:
    source = f"""
        import os, threading, time, waxwing_mq
        files = len(os.listdir("/dev/fd"))
        client = waxwing_mq.Client(**{options!r})
        def publish():
            try:
                while True:
                    client.publish("{name}", "")
            except waxwing_mq.ClosedError:
                print("closed", flush=True)
        for _ in range(4):
            threading.Thread(target=publish).start()
        try:
            client.request("{name}", "", timeout=0.5)
        except waxwing_mq.WaxwingError:
            client.close()
        while threading.active_count() > 1 or len(os.listdir("/dev/fd")) > files:
            time.sleep(0.01)
    """
    done = run(sys.executable, "-X", "dev", *program(source)[1:])
    assert done.stdout.count("closed") == 4
    assert not re.search("Traceback|Warning|never|destroyed", done.stderr), done.stderr


def test_a_forgotten_client_closes(name: str) -> None:
    before = set(threading.enumerate())
    receipt = Client().send(name, "sent nevertheless")
    assert receipt.result().offset == 0
    until(lambda: set(threading.enumerate()) <= before)


def is_ready(opener: urllib.request.OpenerDirector, port: int) -> bool:
    try:
        opener.open(f"http://127.0.0.1:{port}/ready", timeout=PATIENCE).close()
    except urllib.error.HTTPError as error:
        error.close()
        assert error.code == 503
        return False
    return True


@pytest.mark.parametrize("server", ["uvicorn", "gunicorn"])
def test_the_web_service_of_the_readme(waxwing: Client, name: str, tmp_path: Path, server: str) -> None:
    at_import = f'import asyncio\nasyncio.run(client.publish("{name}", "import"))\n' if server == "gunicorn" else ""
    (tmp_path / "web.py").write_text(WEB.replace('"visits"', f'"{name}"') + at_import)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        fd, port = listener.fileno(), listener.getsockname()[1]
        flags = ["--fd", str(fd)]
        if server == "gunicorn":  # Workers are replaced, so that several children of one master publish.
            flags = ["--preload", "-w", "2", "-k", "asgi", "--max-requests", "3", "-b", f"fd://{fd}"]
        env = os.environ | {"HOME": str(tmp_path)}
        with running(sys.executable, "-m", server, "web:app", *flags, cwd=tmp_path, pass_fds=[fd], env=env) as process:
            opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            until(lambda: is_ready(opener, port))
            for body in numbers(10):
                opener.open(f"http://127.0.0.1:{port}/visits/{body}", b"", PATIENCE).close()
            process.terminate()
            assert "Traceback" not in process.communicate(timeout=PATIENCE)[1]
    assert bodies(waxwing, name) == ["import"] * bool(at_import) + numbers(10)


def test_the_readme_runs_in_a_fresh_environment(waxwing: Client, tmp_path: Path) -> None:
    run(sys.executable, "-m", "venv", "--without-pip", tmp_path / "env")
    python = tmp_path / "env/bin/python"
    pinned = PACKAGE / "requirements-check.txt"
    run(sys.executable, "-m", "pip", "--python", python, "install", "--constraint", pinned, PACKAGE)
    assert list(tmp_path.glob("env/lib/*/site-packages/waxwing_mq/py.typed"))
    assert len(WORKER.splitlines()) <= 10
    assert run(python, "-c", PUBLISH).stdout == "stored at 0 0\n"
    with running(python, "-c", WORKER) as worker:
        assert line(worker) == f"billing 1 from {waxwing.connect().identity}"
        worker.terminate()
        assert (worker.communicate(timeout=PATIENCE), worker.returncode) == (("", ""), 0)
    settled(waxwing, "billing")


def test_the_test_of_the_readme_passes(tmp_path: Path) -> None:
    (tmp_path / "test_orders.py").write_text(TEST)
    assert "1 passed" in run(sys.executable, "-m", "pytest", cwd=tmp_path).stdout


def test_a_thread_connects_after_the_main_thread_has_ended(name: str) -> None:
    source = f"""
        import threading, waxwing_mq
        def work():
            threading.main_thread().join()
            print(waxwing_mq.Client(timeout=20).publish("{name}", "").offset)
        threading.Thread(target=work).start()
    """
    with running(*program(source)) as process:
        assert line(process) == "0"


def test_a_child_of_multiprocessing_sends_its_records_at_exit(waxwing: Client, name: str) -> None:
    source = f"""
        import multiprocessing, waxwing_mq
        client = waxwing_mq.Client()
        def work():
            for i in range(1000):
                client.send("{name}", str(i))
        multiprocessing.get_context("fork").Process(target=work).start()
    """
    with running(*program(source)) as process:
        assert process.wait(PATIENCE) == 0
    assert len(bodies(waxwing, name)) == 1000


def test_a_signal_handler_may_close_the_client_in_the_middle_of_a_send(waxwing: Client, name: str) -> None:
    source = f"""
        import signal, sys, waxwing_mq
        client = waxwing_mq.Client()
        signal.signal(signal.SIGTERM, lambda *_: (client.close(), sys.exit(0)))
        client.send("{name}", "before")
        client._core().producer._pack = lambda _: signal.raise_signal(signal.SIGTERM)
        client.send("{name}", "interrupted")
    """
    with running(*program(source)) as process:
        assert process.wait(PATIENCE) == 0
    assert bodies(waxwing, name) == ["before"]


def test_a_signal_stops_a_worker_that_has_never_had_a_connection(name: str) -> None:
    source = """
        import logging, sys, waxwing_mq
        logging.basicConfig(stream=sys.stdout)
        waxwing_mq.Client(servers="127.0.0.1:1", timeout=3600).consume("g", print, handle_signals=True)
    """
    with running(*program(source)) as process:
        assert "cannot connect" in line(process)
        process.terminate()
        assert process.wait(PATIENCE) == 0


@pytest.mark.parametrize("call", ["waxwing_mq.Client().{}", "asyncio.run(waxwing_mq.AsyncClient().{})"])
def test_a_signal_that_does_not_wake_the_main_thread_stops_a_worker(waxwing: Client, name: str, call: str) -> None:
    waxwing.publish(name, "one")
    waxwing.create_group(name, name, start="earliest")
    consume = f"consume('{name}', handle, handle_signals=True)"
    source = f"""
        import asyncio, signal, threading, waxwing_mq
        def handle(job):
            threading.Timer(0.5, signal.raise_signal, [signal.SIGTERM]).start()  # The timer's thread gets it.
        {call.format(consume)}
    """
    with running(*program(source)) as process:
        assert process.wait(PATIENCE) == 0
