"""The facts of many runs: from a directory of logs, or the kubelet's recorded ones."""
import json
import lzma
from pathlib import Path
from typing import TypeAlias

from . import facts

Runs: TypeAlias = dict[str, facts.Facts]

FILE = Path(__file__).with_name("kubelet.json.xz")
RESTARTS = " with restarts"


def run_name(scenario: str, restarts: bool) -> str:
    return scenario + RESTARTS if restarts else scenario


def observed(directories: list[Path], side: str) -> Runs:
    """A later directory's run replaces an earlier one's."""
    records = {}
    for directory in directories:
        for path in directory.glob(f"*-{side}/observed.json"):
            records.update(json.loads(path.read_text()))
    return {name: facts.of(record) for name, record in records.items()}


def read() -> Runs:
    runs: Runs = json.loads(lzma.decompress(FILE.read_bytes()))
    return runs


def write(runs: Runs) -> None:
    FILE.write_bytes(lzma.compress(json.dumps(runs, indent=0, sort_keys=True).encode()))
