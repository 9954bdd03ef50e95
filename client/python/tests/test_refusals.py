"""A batch with bad records: only those fail, and soon."""

from typing import Any

import pytest

import waxwing_mq as mq
from waxwing_mq import Client
from waxwing_mq.errors import Failure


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
