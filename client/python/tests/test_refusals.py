"""A batch with bad records: only those fail, and soon."""

from typing import Any

import msgpack
import pytest
from support import Proxy, bodies, numbers, until

import waxwing_mq as mq
from waxwing_mq import Client
from waxwing_mq.errors import Failure
from waxwing_mq.records import fields_of
from waxwing_mq.testing import Broker


def watch_refusals(monkeypatch: pytest.MonkeyPatch) -> list[Failure]:
    """Collects the broker's errors."""
    refusals: list[Failure] = []
    read = Failure.of

    def of(fields: list[Any]) -> Failure:
        refusals.append(read(fields))
        return refusals[-1]

    monkeypatch.setattr(Failure, "of", of)
    return refusals


def test_many_bad_records_are_rejected_with_few_attempts(
    waxwing: Client, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    waxwing.create_topic(name, compact=True)
    refusals = watch_refusals(monkeypatch)
    receipts = [waxwing.send(name, "", key=str(i), ttl=60) for i in range(5000)]

    for receipt in receipts:
        with pytest.raises(mq.RejectedError, match="no time to live"):
            receipt.result()
    assert len(refusals) < 500


def test_each_bad_record_has_its_own_reason_and_the_others_keep_their_order(
    waxwing: Client, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    waxwing.create_topic(name, compact=True, max_message_bytes=1000)
    refusals = watch_refusals(monkeypatch)
    every = 3
    bad = {0: "needs a key", 1: "max_message_bytes"}
    receipts = [
        waxwing.send(name, "x" * 1001 if i % every == 1 else "", key=None if i % every == 0 else "k")
        for i in range(3000)
    ]

    offsets = []
    for i, receipt in enumerate(receipts):
        if i % every in bad:
            with pytest.raises(mq.RejectedError, match=bad[i % every]):
                receipt.result()
        else:
            offsets.append(receipt.result().offset)

    assert offsets == list(range(len(offsets)))
    assert len(refusals) < 500


@pytest.mark.parametrize("refused", [[], [[4, "nobody", b""]]])
def test_a_refusal_that_names_no_record_fails_the_batch(
    waxwing: Client, name: str, monkeypatch: pytest.MonkeyPatch, refused: list[Any]
) -> None:
    waxwing.create_topic(name, compact=True)
    read = Failure.of
    monkeypatch.setattr(Failure, "of", lambda fields: read([*fields[:10], refused]))

    for receipt in [waxwing.send(name, "") for _ in range(20)]:
        with pytest.raises(mq.RejectedError, match="needs a key"):
            receipt.result()


@pytest.mark.parametrize("was_stored", [False, True])
def test_a_bad_record_in_an_interrupted_batch_fails_no_other(
    waxwing: Client, waxwing_broker: Broker, proxy: Proxy, name: str, was_stored: bool
) -> None:
    """The response to the first attempt is lost. That attempt was stored if the limit has been lowered since."""
    waxwing.create_topic(name, max_message_bytes=3000 if was_stored else 1000)
    texts = numbers(50)
    texts[20] = "x" * 2000
    blobs = [msgpack.packb(fields_of(text, None, None, None, None)) for text in texts]

    with waxwing_broker.client(servers=proxy.address, discovery=False) as client:
        client.publish(name, "first")
        producer = client._core().producer

        proxy.mute = True
        with producer._lock:  # All records join one batch.
            topic = producer._topics[name]
            receipts = [producer._append_locked(topic, 0, blob, None) for blob in blobs]
        until(lambda: receipts[0]._batch.in_flight)
        if was_stored:
            until(lambda: waxwing.describe_topic(name).records == 51)
            waxwing.alter_topic(name, max_message_bytes=1000)
        proxy.cut()

        with pytest.raises(mq.UnknownOutcomeError, match="max_message_bytes"):
            receipts.pop(20).result()

        if was_stored:
            for receipt in receipts:
                with pytest.raises(mq.UnknownOutcomeError, match="sequence"):
                    receipt.result()
        else:
            assert [receipt.result().offset for receipt in receipts] == list(range(1, 50))
            del texts[20]

        client.publish(name, "last")
    assert bodies(waxwing, name) == ["first", *texts, "last"]


@pytest.mark.parametrize("size", [2000, 9 << 20])
def test_too_large_gives_its_advice_once(waxwing: Client, name: str, size: int) -> None:
    waxwing.create_topic(name, max_message_bytes=1000)
    with pytest.raises(mq.RejectedError, match="too_large") as refusal:
        waxwing.publish(name, bytes(size))
    assert str(refusal.value).count("send less") == 1
