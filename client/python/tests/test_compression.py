import json
import os
from compression import zstd
from pathlib import Path

import pytest

from waxwing_mq import Client
from waxwing_mq._compression import Compressor, decompress
from waxwing_mq.testing import Broker

VECTORS = json.loads((Path(__file__).parents[3] / "protocol/batch/testdata/compressed.json").read_text())


def blob_of(size, frames, codec=1):
    return bytes([0xC1, codec]) + size.to_bytes(4) + frames


@pytest.mark.parametrize("vector", VECTORS, ids=lambda vector: vector["name"])
def test_the_shared_vectors_are_read(vector):
    assert decompress(bytes.fromhex(vector["blob"])).hex() == vector["records"]


@pytest.mark.parametrize(
    "blob",
    [
        b"\xc1\x01",
        blob_of(100, zstd.compress(bytes(100)), codec=2),
        blob_of(100, zstd.compress(bytes(99))),
        blob_of(100, zstd.compress(bytes(100))[:-1]),
        blob_of(100, zstd.compress(bytes(50 << 20))),
        blob_of(1 << 20, zstd.compress(bytes(1 << 20))),
    ],
    ids=["no size", "unknown codec", "too short", "cut off", "larger than declared", "ratio"],
)
def test_a_bad_blob_is_refused(blob):
    with pytest.raises(ValueError, match="compressed blob"):
        decompress(blob)


def test_compression_resumes_after_noise():
    compressor = Compressor()
    for _ in range(1000):
        noise = os.urandom(5000)
        assert compressor.compress(noise) is noise

    zeros = bytes(100_000)
    blobs = [compressor.compress(zeros) for _ in range(128)]
    assert blobs[0] is zeros
    assert len(blobs[-1]) < len(zeros) / 30
    assert decompress(blobs[-1]) == zeros


@pytest.mark.parametrize("compression", [True, False])
def test_the_option_decides_what_is_stored(waxwing_broker: Broker, name, compression):
    with Client(**waxwing_broker.options, compression=compression) as client:
        client.publish(name, bytes(1 << 20))
        assert (client.describe_topic(name).bytes < 1 << 20) == compression
