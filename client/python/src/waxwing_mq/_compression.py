"""Compressed blobs, as section 3 of PROTOCOL.md describes them."""

import io
import struct
from compression import zstd

_HEADER = struct.Struct(">2sI")  # The tag, and the size of the plain blob.
_TAG = b"\xc1\x01"
_PADDING = struct.Struct("<II")  # The magic number of a frame that decoders skip, and its size.
_PADDING_MAGIC = 0x184D2A50
_RATIO_MAX = 32
_PLAIN_BYTES_MAX = 16 << 20

_COMPRESS_BYTES_MIN = 4 << 10  # Compressing a smaller batch costs more than it saves.
_SKIPPED_MAX = 127


class Compressor:
    """Compresses the batches of one topic. After each batch that does not shrink, it skips more of the next ones."""

    def __init__(self) -> None:
        self._backoff = 0
        self._to_skip = 0

    def compress(self, blob: bytes) -> bytes:
        """Returns the compressed blob if that is at least a fifth smaller, and otherwise the plain one."""
        if len(blob) < _COMPRESS_BYTES_MIN:
            return blob
        if self._to_skip:
            self._to_skip -= 1
            return blob

        compressed = _HEADER.pack(_TAG, len(blob)) + zstd.compress(blob, level=1)
        missing = len(blob) // _RATIO_MAX + 1 - len(compressed)
        if missing > 0:  # Readers refuse a higher ratio.
            compressed += _PADDING.pack(_PADDING_MAGIC, missing) + bytes(missing)

        pays_off = len(compressed) <= len(blob) - len(blob) // 5
        self._backoff = 0 if pays_off else min(2 * self._backoff + 1, _SKIPPED_MAX)
        self._to_skip = self._backoff
        return compressed if pays_off else blob


def decompress(blob: bytes) -> bytes:
    """Returns the plain form of any blob. Raises ValueError if it is corrupt, or exceeds the protocol's limits."""
    if blob[:1] != _TAG[:1]:
        return blob

    try:
        tag, size = _HEADER.unpack_from(blob)
        if tag != _TAG or size > min(len(blob) * _RATIO_MAX, _PLAIN_BYTES_MAX):
            raise ValueError(f"a compressed blob of {len(blob)} bytes has codec {tag[1]} and declares {size} bytes")
        with zstd.open(io.BytesIO(blob[_HEADER.size :])) as frames:
            plain = frames.read(size + 1)
    except (struct.error, zstd.ZstdError, EOFError) as error:
        raise ValueError(f"a compressed blob is corrupt: {error}") from error

    if len(plain) != size:
        raise ValueError(f"a compressed blob does not have the {size} bytes that it declares")
    return plain
