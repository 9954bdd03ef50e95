"""A child that is forked while a thread is in OpenSSL can inherit a held lock, and then hangs."""

import sys

import pytest
from support import output_of

from waxwing_mq.testing import Broker

CALLS = (
    "SSLContext.load_cert_chain",
    "SSLContext.wrap_bio",
    "SSLObject.do_handshake",
    "SSLObject.read",
    "SSLObject.write",
)


@pytest.mark.parametrize("call", CALLS)
def test_a_fork_waits_for_a_thread_in_openssl(waxwing_broker: Broker, call: str) -> None:
    source = f"""
        import os, ssl, threading, waxwing_mq

        entered, left, forked = (threading.Event() for _ in range(3))
        original = ssl.{call}

        def slow(*arguments, **options):
            entered.set()
            forked.wait(0.3)
            left.set()
            return original(*arguments, **options)

        ssl.{call} = slow
        client = waxwing_mq.Client()
        connecting = threading.Thread(target=client.connect)
        connecting.start()

        entered.wait()
        if os.fork() == 0:
            print(left.is_set(), flush=True)
            ssl.{call} = original
            print(bool(client.connect()), flush=True)
            os._exit(0)

        forked.set()
        os.wait()
        connecting.join()
    """
    assert output_of(source) == ["True", "True"]


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows when a thread is gone")
@pytest.mark.parametrize("call", ["SSLContext.load_cert_chain", "SSLObject.do_handshake"])
def test_a_fork_waits_for_the_exit_of_a_thread_that_has_used_openssl(waxwing_broker: Broker, call: str) -> None:
    """The caller's thread loads the certificate, and the client's thread makes the handshake."""
    source = f"""
        import ctypes, os, ssl, threading, waxwing_mq

        # Like OpenSSL's destructor, this one runs after Python has finished with the thread. It takes 0.3 s.
        libc = ctypes.CDLL(None)
        key = ctypes.c_uint()
        libc.pthread_key_create(ctypes.byref(key), libc.usleep)
        threads = []
        original = ssl.{call}

        def note_thread(*arguments, **options):
            libc.pthread_setspecific(key, ctypes.c_void_p(300_000))
            threads.append(threading.current_thread())
            return original(*arguments, **options)

        def use_client():
            with waxwing_mq.Client() as client:
                client.connect()

        ssl.{call} = note_thread
        caller = threading.Thread(target=use_client)
        caller.start()
        caller.join()
        threads[0].join()

        if os.fork() == 0:
            os._exit(0)
        print(os.path.exists(f"/proc/self/task/{{threads[0].native_id}}"))
    """
    assert output_of(source) == ["False"]


def test_a_first_publish_imports_nothing(waxwing_broker: Broker, name: str) -> None:
    """A child that is forked during an import inherits the module's lock."""
    source = f"""
        import sys, waxwing_mq

        before = set(sys.modules)
        with waxwing_mq.Client() as client:
            client.create_topic("{name}")
            client.publish("{name}", "first")
        print(sorted(set(sys.modules) - before))
    """
    assert output_of(source) == ["[]"]
