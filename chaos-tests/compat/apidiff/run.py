"""A run: both servers, the seed, and the count of comparisons."""
import collections
import json
import random
import secrets
import time
from collections.abc import Callable, Sequence
from typing import TextIO, TypeAlias, TypeVar

from .client import JSON, MERGE, Headers, Json, Request, Response, Server
from .compare import CLASSES, Difference, differences

Case = TypeVar("Case")
# One request for both servers, or one for each.
Requests: TypeAlias = Request | list[Request]
# Picks what counts of a successful response.
View: TypeAlias = Callable[[Response], Json]


class Run:
    def __init__(self, reference: Server, candidate: Server, seed: int, scale: float, log: TextIO) -> None:
        self.reference = reference
        self.servers = [reference, candidate]
        self.seed = seed
        self.scale = scale
        self.log = log
        # By kind, category and class.
        self.counts: collections.Counter[tuple[str, str, str]] = collections.Counter()

    def random(self, topic: str) -> random.Random:
        """Each topic has its own generator, so that a part of a run repeats what the whole run did."""
        return random.Random(f"{self.seed} {topic}")

    def sample(self, topic: str, cases: list[Case], size: float) -> list[Case]:
        return self.random(topic).sample(cases, min(len(cases), round(size * self.scale)))

    def both(
        self,
        method: str,
        path: str,
        body: Json = None,
        media_type: str = JSON,
        headers: Headers | None = None,
    ) -> list[Response]:
        return [server.call(method, path, body, media_type, headers) for server in self.servers]

    def compare(
        self,
        kind: str,
        category: str,
        case: str,
        requests: Requests,
        known: Sequence[Difference] = (),
        view: View | None = None,
    ) -> list[Difference]:
        requests = [requests] * 2 if isinstance(requests, Request) else requests
        responses = [server.send(request) for server, request in zip(self.servers, requests)]
        for response in responses:
            if view and response.ok:
                response.body = view(response)
        found = self.record(kind, category, case, responses, requests[1], known)
        for server, response in zip(self.servers, responses):
            if response.code == 0 and not wait(lambda: server.call("GET", "/readyz").ok, seconds=60):
                raise SystemExit(f"{server.address} is gone after {kind} {category} {case}")
        return found

    def record(
        self,
        kind: str,
        category: str,
        case: str,
        responses: list[Response],
        request: Request | None = None,
        known: Sequence[Difference] = (),
    ) -> list[Difference]:
        """Counts one comparison. The `known` differences were counted with the unchanged object."""
        found = [difference for difference in differences(*responses) if difference not in known]
        worst = next(
            (name for name in CLASSES if any(difference.verdict == name for difference in found)), "alike"
        )
        self.counts[kind, category, worst] += 1
        if found:
            entry = {
                "kind": kind,
                "category": category,
                "case": case,
                "class": worst,
                "differences": found,
                "request": request and vars(request),
            }
            print(
                json.dumps(entry, default=lambda data: data[:4000].decode("latin-1")),
                file=self.log,
                flush=True,
            )
        return [
            difference
            for difference in found
            if difference.verdict in ("content", "owners", "warnings", "empty")
        ]

    def new_namespace(self) -> str:
        name = "apidiff-" + secrets.token_hex(4)
        self.both("POST", "/api/v1/namespaces", {"metadata": {"name": name}})
        self.both(
            "POST",
            f"/api/v1/namespaces/{name}/serviceaccounts",
            {"metadata": {"name": "default"}, "automountServiceAccountToken": False},
        )
        return name

    def remove(self, path: str) -> None:
        """Deletes an object and does what the absent controllers would do about its finalizers."""
        for server in self.servers:
            deleted = server.call("DELETE", path + "?gracePeriodSeconds=0&propagationPolicy=Background")
            if deleted.ok and deleted.body.get("kind") == "Namespace":
                server.call("PUT", path + "/finalize", deleted.body | {"spec": {}})
            if "/customresourcedefinitions/" not in path:
                server.call("PATCH", path, {"metadata": {"finalizers": None}}, MERGE)
            wait(lambda: not server.call("GET", path).ok)

    def totals(self) -> dict[str, int]:
        totals = dict.fromkeys(["alike", *CLASSES], 0)
        for (_, _, worst), count in self.counts.items():
            totals[worst] += count
        return totals

    def report(self) -> None:
        for column, title in enumerate(["kind", "category"]):
            rows: dict[str, collections.Counter[str]] = collections.defaultdict(collections.Counter)
            for key, count in self.counts.items():
                rows[key[column]][key[2]] += count
            print(f"{title:34}{'alike':>13}{'%':>7}" + "".join(f"{name:>9}" for name in CLASSES))
            for name, row in sorted(rows.items()):
                share = f"{row['alike']}/{row.total()}"
                print(
                    f"{name:34}{share:>13}{100 * row['alike'] / row.total():7.1f}"
                    + "".join(f"{row[key] or '.':>9}" for key in CLASSES)
                )
            print()
        totals = self.totals()
        print(", ".join(f"{name} {totals[name]}" for name in CLASSES))
        print(f"{totals['alike']}/{self.counts.total()} alike")


def wait(condition: Callable[[], bool], seconds: float = 20) -> bool:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.1)
    return True
