"""What the Python drivers share. ../driver.go describes jobs, records and events."""

import base64
import json
import sys
import threading

_output = threading.Lock()


def run(**actions):
    job = json.loads(sys.argv[-1])
    try:
        actions[job["Action"]](job)
    except Exception as error:
        print_error(error)
        raise


def unless_defaults(job, **settings):
    """Returns settings that differ from those of the library, if the job allows that."""
    return {} if job["Defaults"] else settings


def records():
    """Yields number, key, value, headers and time of each record to produce."""
    for number, line in enumerate(sys.stdin):
        r = json.loads(line)
        headers = [(h["Key"], _decode(h["Value"])) for h in r["Headers"] or []]
        yield number, _decode(r["Key"]), _decode(r["Value"]), headers, r["TimeMs"]


def print_answer(number, offset, error):
    _print(Kind="answer", Number=number, Offset=offset, Error=repr(error) if error else "")


def print_read(partition, offset, key, value, headers, time_ms):
    _print(Kind="read", Partition=partition, Offset=offset, Key=_encode(key), Value=_encode(value),
           Headers=[{"Key": k, "Value": _encode(v)} for k, v in headers or []], TimeMs=time_ms)


def print_error(error):
    _print(Kind="failed", Error=repr(error))


def _print(**event):
    with _output:
        print(json.dumps(event), flush=True)


def _decode(text):
    return None if text is None else base64.b64decode(text)


def _encode(data):
    return None if data is None else base64.b64encode(data).decode()
