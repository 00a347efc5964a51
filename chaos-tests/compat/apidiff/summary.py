"""Groups the logged differences of one class, and prints each group's size, kinds and first case."""
import argparse
import collections
import json
import re

from .client import Json
from .compare import Difference


def _shape(value: object) -> str:
    """A message or a place without what varies: values, indexes and the path to a pod's template."""
    text = re.sub(r'^\d+ .*? is invalid: \[?|\[[^\] ]*\]|"(\\.|[^"])*"|\{.*\}|-?\d+', "", str(value))
    text = re.sub(r"(spec[./]jobTemplate[./])?(spec[./])?template[./]", "", text)
    return text.replace("initContainers", "containers")


def _group_of(difference: Difference) -> str:
    verdict, place, expected, actual = difference
    if verdict in ("accepts", "refuses"):
        return _shape(expected if verdict == "accepts" else actual).split(":")[0][:100]
    if verdict == "causes":
        return _shape(" ".join(sorted(set(expected) ^ set(actual))))
    return _shape(place.split(" ")[-1]) if place else f"{_shape(expected)[:50]} {_shape(actual)[:50]}"


def _shortened(value: object) -> str:
    return re.sub(r"^\d+ .*? is invalid: |(?<=xxx)x+", "", str(value)).replace("\n", " ")[:170]


def main() -> None:
    parser = argparse.ArgumentParser(prog="apidiff.summary", description=__doc__)
    parser.add_argument("log", help="the differences.jsonl of a run")
    parser.add_argument("verdict", metavar="class")
    parser.add_argument("pattern", nargs="?", default="", help='selects by "KIND CATEGORY"')
    options = parser.parse_args()
    groups: dict[str, list[tuple[Json, Difference]]] = collections.defaultdict(list)
    with open(options.log) as lines:
        for entry in map(json.loads, lines):
            if re.search(options.pattern, f"{entry['kind']} {entry['category']}"):
                for difference in map(Difference._make, entry["differences"]):
                    if difference.verdict == options.verdict:
                        groups[_group_of(difference)].append((entry, difference))
    for members in groups.values():
        entry, first = members[0]
        kinds = list(dict.fromkeys(member["kind"] for member, _ in members))
        more = f"+{len(kinds) - 3}" if len(kinds) > 3 else ""
        print(f"{len(members)} {','.join(kinds[:3])}{more} {entry['category']} {entry['case'][:150]}")
        print(f"    {first.place} {_shortened(first.expected)} | {_shortened(first.actual)}")


if __name__ == "__main__":
    main()
