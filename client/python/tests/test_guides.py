"""Follows each guide on a new broker: its commands and its Python examples. CONTRIBUTING.md has the rules."""

import os
import re
import subprocess
import textwrap
from contextlib import ExitStack
from pathlib import Path

import pytest
from support import PATIENCE, line, program, running

from waxwing_mq.testing import Broker

GUIDES = Path(__file__).parents[3] / "docs/guides"
TUTORIAL_ADMIN = "spiffe://example.org/client/admin"  # The guides show this identity.
DEV_ADMIN = "spiffe://dev.waxwing.local/client/me"


def blocks_of(page: str) -> list[tuple[str, str]]:
    return re.findall(r"^ *```(\w*)\n(.*?)^ *```$", (GUIDES / page).read_text(), re.DOTALL | re.MULTILINE)


(FRAME,) = (text for language, text in blocks_of("connecting.md") if language == "python")
WITH_PYTHON = {page.name for page in GUIDES.glob("*.md") if "```python" in page.read_text()}
PAGES = sorted(WITH_PYTHON - {"connecting.md", "celery.md", "kafka.md"})  # Two pages show other libraries.


def test_the_guides_are_found() -> None:
    assert len(PAGES) >= 5


def run_commands(commands: str, env: dict[str, str]) -> None:
    for command in commands.splitlines():
        script = command
        if command.startswith("waxwing req "):  # The responder may still be connecting.
            script = f"for i in $(seq 600); do {command} && exit; sleep 0.1; done; exit 1"
        subprocess.run(["sh", "-c", 'waxwing() { "$BINARY" "$@"; }; ' + script], env=env, check=True, timeout=PATIENCE)


@pytest.mark.parametrize("page", PAGES)
def test_the_examples_print_what_the_guide_shows(page: str) -> None:
    blocks = blocks_of(page)
    services = []

    with Broker() as broker, ExitStack() as stack:
        env = os.environ | broker.env | {"BINARY": broker.binary, "PYTHONUNBUFFERED": "1"}
        for i, (language, text) in enumerate(blocks):
            if language == "":
                run_commands(text, env)
            if language != "python":
                continue

            want = next(output for kind, output in blocks[i:] if kind == "text")
            want = want.replace(TUTORIAL_ADMIN, DEV_ADMIN)
            source = FRAME.replace("    ...  # your code\n", textwrap.indent(text, "    "))
            example = stack.enter_context(running(*program(source), env=env))
            if ".consume(" in text or ".respond(" in text:
                services.append((example, want.splitlines()))
            else:
                assert (example.communicate(timeout=PATIENCE), example.returncode) == ((want, ""), 0), text

        for service, lines in services:
            assert [line(service) for _ in lines] == lines
            service.terminate()
            assert service.wait(PATIENCE) == 0
