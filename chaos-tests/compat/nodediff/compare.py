"""Finds the differences between two runs, and the reasons of those that are accepted."""
import dataclasses
import functools
import re
from pathlib import Path

import yaml

from .facts import EVENT_STEPS, Facts
from .recording import RESTARTS, Runs

ABSENT = "(absent)"
VERDICTS = ["identical", "accepted", "open"]


@dataclasses.dataclass
class Difference:
    key: str
    kubelet: str
    agent: str
    reason: str | None


@dataclasses.dataclass
class Rule:
    """An entry of `accepted.yaml`."""

    reason: str
    key: str
    scenario: str = ""
    kubelet: str = ""
    agent: str = ""
    phase: str = ""
    apart_from: str = "(?s).*"

    def accepts(self, name: str, key: str, expected: Facts, seen: Facts) -> bool:
        kubelet, agent = expected.get(key, ABSENT), seen.get(key, ABSENT)
        pairs = [(self.key, key), (self.scenario, name), (self.kubelet, kubelet), (self.agent, agent)]
        pairs.append((self.phase, expected.get(key.partition(".")[0] + ".phase", "")))
        if not all(re.search(pattern, text) for pattern, text in pairs):
            return False
        return re.sub(self.apart_from, "", kubelet) == re.sub(self.apart_from, "", agent)


def run(name: str, reference: Runs, seen: Facts) -> list[Difference]:
    """A restart must leave no trace, so both runs of a scenario have the same reference."""
    expected = reference[name.removesuffix(RESTARTS)]
    differences = []
    keys = sorted((expected.keys() | seen.keys()) - {EVENT_STEPS})
    for key in keys:
        kubelet, agent = expected.get(key, ABSENT), seen.get(key, ABSENT)
        # If an object has fields on only one side, they are the difference.
        if {kubelet, agent} == {ABSENT, "{}"} and any(other.startswith(key + ".") for other in keys):
            continue
        # A scenario that doesn't do what it says proves nothing, even if both sides agree.
        if kubelet != agent or key.endswith(" unmet"):
            differences.append(Difference(key, kubelet, agent, _reason(name, key, expected, seen)))
    return differences


def on_any_machine(name: str, reference: Runs, seen: Facts) -> list[Difference]:
    """Leaves out what depends on the machine on which the kubelet was recorded. That had cgroup v1."""
    ignored = r"hugepage_limits|masked_paths|memory_swap|\.unified|\.user\.|recursiveReadOnly"
    if Path("/sys/fs/cgroup/cgroup.controllers").exists():
        ignored += r"|^\d+ cgroups|status \S+ \.resources"
    return [one for one in run(name, reference, seen) if not re.search(ignored, one.key)]


def verdict(differences: list[Difference]) -> str:
    if not differences:
        return "identical"
    return "accepted" if all(difference.reason for difference in differences) else "open"


def _reason(name: str, key: str, expected: Facts, seen: Facts) -> str | None:
    if key.endswith(" unmet"):
        return None
    return next((rule.reason for rule in _rules() if rule.accepts(name, key, expected, seen)), None)


@functools.cache
def _rules() -> list[Rule]:
    return [Rule(**entry) for entry in yaml.safe_load(Path(__file__).with_name("accepted.yaml").read_text())]
