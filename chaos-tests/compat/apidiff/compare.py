"""How two responses differ, once what must differ (ids, times, allocated addresses) is masked."""
import datetime
import json
import re
from collections.abc import Iterator
from typing import NamedTuple

from .client import Json, Response

# Worst first. A comparison is counted under the worst of its differences. Two more classes are logged, but
# count as alike: "empty" (a zero or empty value against an absent one) and "wording" (the text of an error).
CLASSES = ["fails", "accepts", "refuses", "code", "content", "causes", "owners", "warnings"]

TODAY = "|".join(str(datetime.date.today() + datetime.timedelta(days)) for days in (-1, 0, 1))
MASKS = [
    (re.compile(pattern), mask)
    for pattern, mask in [
        # Each side has its own client certificate.
        (r"X509SHA256=[0-9a-f]{64}", "X509SHA256=DIGEST"),
        (r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "UID"),
        (rf"({TODAY})T[\d:.]+Z", "NOW"),
        (r'"(resourceVersion|continue|token)": "[^"]+"', r'"\1": "SET"'),
        (r"10\.96\.\d+\.\d+", "SERVICE-IP"),
        (r'([nN]odePort": )3[012]\d\d\d', r"\g<1>30000"),
        (r"(generated-|kube-api-access-)[a-z0-9]{5}", r"\1"),
        # Only OpenShift's build of the reference adds this.
        (r', \{"configMap": \{"name": "openshift-service-ca.crt".*?\]\}\}', ""),
    ]
]
UNORDERED = (".required", ".status.resourceRules", ".status.nonResourceRules")
ABSENT = "(absent)"


class Difference(NamedTuple):
    verdict: str  # the class
    place: str
    expected: Json  # from the reference
    actual: Json  # from the candidate


def masked(value: Json) -> Json:
    text = json.dumps(value, default=lambda data: data.decode("latin-1"))
    for pattern, mask in MASKS:
        text = pattern.sub(mask, text)
    return json.loads(text)


def differences(reference: Response, candidate: Response) -> list[Difference]:
    # The reference refuses clumsily, which nobody needs to copy.
    if reference.code in (0, 500) and candidate.code >= 400:
        return []
    if reference.code != candidate.code:
        return [Difference(_verdict(reference, candidate), "", _summary(reference), _summary(candidate))]
    expected = masked(reference.body)
    actual = masked(candidate.body)
    found = list(_compare_trees(expected, actual, "") if reference.ok else _compare_errors(expected, actual))
    if reference.ok:
        expected = set(masked(reference.warnings))
        actual = set(masked(candidate.warnings))
        found += [Difference("warnings", "", text, ABSENT) for text in sorted(expected - actual)]
        found += [Difference("warnings", "", ABSENT, text) for text in sorted(actual - expected)]
    return found


def _verdict(reference: Response, candidate: Response) -> str:
    if candidate.code == 0 or candidate.code >= 500:
        return "fails"
    if reference.ok == candidate.ok:
        return "code"
    return "accepts" if candidate.ok else "refuses"


def _summary(response: Response) -> str:
    if response.ok or not isinstance(response.body, dict):
        return str(response.code)
    return f"{response.code} {response.body.get('message', '')[:1500]}"


def _compare_errors(expected: Json, actual: Json) -> Iterator[Difference]:
    if not (isinstance(expected, dict) and isinstance(actual, dict)):
        return
    fields = [
        sorted({cause.get("field", "") for cause in status.get("details", {}).get("causes", [])})
        for status in (expected, actual)
    ]
    if expected.get("reason", "") != actual.get("reason", ""):
        yield Difference("code", "reason", expected.get("reason"), actual.get("reason"))
    elif fields[0] != fields[1]:
        yield Difference("causes", "", fields[0], fields[1])
    if expected.get("message") != actual.get("message"):
        yield Difference("wording", "", expected.get("message", "")[:400], actual.get("message", "")[:400])


def _compare_trees(expected: Json, actual: Json, place: str) -> Iterator[Difference]:
    if expected == actual:
        return
    if place.endswith("metadata.managedFields"):
        expected = _owned_fields(expected)
        actual = _owned_fields(actual)
        yield from (Difference("owners", field, "owned", ABSENT) for field in sorted(expected - actual))
        yield from (Difference("owners", field, ABSENT, "owned") for field in sorted(actual - expected))
    elif isinstance(expected, dict) and isinstance(actual, dict):
        for key in sorted(expected.keys() | actual.keys()):
            yield from _compare_trees(expected.get(key, ABSENT), actual.get(key, ABSENT), f"{place}.{key}")
    elif isinstance(expected, list) and isinstance(actual, list) and len(expected) == len(actual):
        if place in UNORDERED:
            expected, actual = (
                sorted(items, key=lambda item: json.dumps(item, sort_keys=True))
                for items in (expected, actual)
            )
        for expected_item, actual_item in zip(expected, actual):
            yield from _compare_trees(expected_item, actual_item, place + "[]")
    else:
        yield Difference(
            "empty" if _is_empty(expected) and _is_empty(actual) else "content", place, expected, actual
        )


def _is_empty(value: Json) -> bool:
    return all(map(_is_empty, value.values())) if isinstance(value, dict) else value == ABSENT or not value


def _owned_fields(entries: Json) -> set[str]:
    def leaves(fields: Json, path: str) -> Iterator[str]:
        if not fields:
            yield path
        for key, inner in fields.items():
            yield from leaves(inner, f"{path}/{key.removeprefix('f:')}")

    return {
        leaf
        for entry in (entries if isinstance(entries, list) else [])
        for leaf in leaves(
            entry.get("fieldsV1") or {},
            " ".join(entry.get(key, "") for key in ("manager", "operation", "subresource")),
        )
    }
