"""Reads the files in `scenarios/`. The README describes their keys."""
import dataclasses
import re
from pathlib import Path

import yaml

from apidiff.client import Json


@dataclasses.dataclass
class Batch:
    """Scenarios that share a node, and take their steps together."""

    settings: Json
    scenarios: dict[str, list[Json]]


def load(only: str) -> list[Batch]:
    batches = []
    for path in sorted(Path(__file__).with_name("scenarios").glob("*.yaml")):
        for document in yaml.load_all(path.read_text(), yaml.CSafeLoader):
            settings = document.pop("settings", {})
            named = {f"{path.stem}/{name}": first for name, first in document.items()}
            chosen = {name: _steps(first) for name, first in named.items() if re.search(only, name)}
            if chosen:
                batches.append(Batch(settings, chosen))
    return batches


def sample() -> Batch:
    scenarios = [entry for batch in load("") for entry in batch.scenarios.items()]
    return Batch({}, {name: steps for name, steps in scenarios if steps[0].get("sample")})


def _steps(first: Json) -> list[Json]:
    later = first.pop("then", [])
    steps = [first, *later]
    return steps if "shutdown" in steps[-1] else [*steps, {"end": True, "until": "empty"}]
