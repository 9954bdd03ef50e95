"""A result backend for the tests' applications, which needs no server."""

import os
import tempfile
from pathlib import Path

from celery.backends.filesystem import FilesystemBackend
from kombu.utils.encoding import ensure_bytes


class Backend(FilesystemBackend):  # type: ignore[misc]
    """Celery's own writes each file in place, so a test that polls for a result can read half of it."""

    def set(self, key: bytes, value: bytes | str) -> None:
        descriptor, temporary = tempfile.mkstemp(dir=self.path, prefix=b".")
        with open(descriptor, "wb") as file:
            file.write(ensure_bytes(value))

        os.replace(temporary, self._filename(key))


def backend_in(folder: Path) -> str:
    """Returns Celery's setting for results in a folder."""
    return f"result_files:Backend+file://{folder}"
