"""Comparing an existing topic or group with what a program declares. Tunable settings may differ."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

# The settings that decide which records are kept or delivered, with their defaults.
_TOPIC_KINDS = {"queue": False, "compact": False}
_GROUP_KINDS = {"order": "none", "filter_headers": {}}


def topic_difference(name: str, existing: Mapping[str, Any], declared: Mapping[str, Any]) -> str | None:
    """Returns an error message if a declared `queue` or `compact` differs."""
    if difference := _difference(_TOPIC_KINDS, existing, declared):
        return f"topic {name} exists with {difference}; change the topic or the declaration"
    return None


def group_difference(name: str, existing: Mapping[str, Any], declared: Mapping[str, Any]) -> str | None:
    """Returns an error message if a declared order or filter differs, or the group lacks one of the `topics`."""
    if difference := _difference(_GROUP_KINDS, existing, declared):
        remedy = "this setting cannot be altered, so use another group name, or remove the group first"
        return f"group {name} exists with {difference}; {remedy}"

    for wanted in declared["topics"]:
        if not _is_covered(wanted, existing["topics"]):
            remedy = "add it to the group's topics with: waxwing group alter"
            return f"group {name} exists, but does not consume {wanted}; {remedy}"
    return None


def _difference(defaults: Mapping[str, Any], existing: Mapping[str, Any], declared: Mapping[str, Any]) -> str | None:
    for setting, default in defaults.items():
        has = existing.get(setting, default)
        wants = declared.get(setting, has)
        if (wants or default) != has:
            return f"{setting}={has!r}, but {wants!r} is declared"
    return None


def _is_covered(wanted: str, patterns: Iterable[str]) -> bool:
    """Whether one of the patterns matches every topic that `wanted` matches."""
    return any(_covers(pattern.split("."), wanted.split(".")) for pattern in patterns)


def _covers(wide: list[str], narrow: list[str]) -> bool:
    for outer, inner in zip(wide, narrow, strict=False):
        if outer == ">":
            return True
        if inner == ">" or outer not in ("*", inner):
            return False
    return len(wide) == len(narrow)
