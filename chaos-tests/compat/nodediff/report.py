"""Counts the verdicts, and groups the differences."""
import collections
import re
from typing import TypeAlias

from apidiff.client import Json

from .compare import VERDICTS, Difference, verdict
from .recording import RESTARTS

Compared: TypeAlias = dict[str, list[Difference]]


def rounds(compared: Compared) -> list[Json]:
    """A scenario gets the worse verdict of its two runs."""
    scenarios: Compared = {}
    for name, differences in sorted(compared.items()):
        scenarios.setdefault(name.removesuffix(RESTARTS), []).extend(differences)
    rows: dict[str, list[str]] = {}
    for name, differences in scenarios.items():
        rows.setdefault(name.partition("/")[0], []).append(verdict(differences))
    rows["all"] = [one for verdicts in rows.values() for one in verdicts]
    return [{"row": row, "side": 0, "figures": _figures(verdicts)} for row, verdicts in rows.items()]


def _figures(verdicts: list[str]) -> dict[str, float]:
    alike = 100 - 100 * verdicts.count("open") / len(verdicts)
    counts: dict[str, float] = {name: verdicts.count(name) for name in VERDICTS}
    return counts | {"scenarios": len(verdicts), "alike_percent": round(alike, 1)}


def text(compared: Compared) -> str:
    """Prints each open difference once, under the first run that has it."""
    groups: dict[tuple[str, ...], list[tuple[str, Difference]]] = {}
    reasons: collections.Counter[str] = collections.Counter()
    for name, differences in sorted(compared.items()):
        reasons.update({one.reason for one in differences if one.reason})
        for one in differences:
            if not one.reason:
                kind = tuple(map(_without_names, [one.key.lstrip("0123456789"), one.kubelet, one.agent]))
                groups.setdefault(kind, []).append((name, one))
    lines, heading = [], ""
    for members in groups.values():
        name, one = members[0]
        if name != heading:
            heading = name
            lines.append("## " + name)
        runs = len({name for name, _ in members})
        lines += [f"{one.key} ({runs} runs)", f"  kubelet: {one.kubelet!r}", f"  agent:   {one.agent!r}"]
    lines += [f"open: {name}" for name, found in sorted(compared.items()) if verdict(found) == "open"]
    lines += [f"accepted in {count} runs: {reason}" for reason, count in reasons.most_common()]
    return "\n".join(lines) + "\n"


def _without_names(text: str) -> str:
    return re.sub(r"\b([a-z]|side\w*)\b|#\d|Statuses\.\d|-\$NODE", "", text)
