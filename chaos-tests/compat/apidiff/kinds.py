"""Every object of objects/ and its variations, through each way of writing and reading it."""
import json
import re
import sys
import time
from collections.abc import Callable, Sequence

from .changes import Change, changes
from .client import APPLY, JSON_PATCH, MERGE, PROTOBUF, STRATEGIC, Json, Request, Response, Server
from .compare import Difference
from .run import Requests, Run, View
from .schema import Kind, load_cases, schema_of

DRY_RUN = "?dryRun=All"
TABLE = {"Accept": "application/json;as=Table;g=meta.k8s.io;v=v1"}
METADATA = {"Accept": "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"}
# An API server writes the status of these by itself, shortly after their creation. Nothing says when it has
# finished, and whether it writes at all is part of the comparison.
SELF_WRITTEN = ("APIService", "CustomResourceDefinition", "FlowSchema", "ValidatingAdmissionPolicy")
FIELDS = load_cases("fields")
SUBRESOURCES = load_cases("subresources")


class Subject:
    """One valid object, in a namespace of its own."""

    def __init__(self, run: Run, kind: Kind, sample: Json) -> None:
        self.run = run
        self.kind = kind
        self.namespace = run.new_namespace()
        self.with_status = json.loads(json.dumps(sample).replace("NAMESPACE", self.namespace))
        self.body = {key: value for key, value in self.with_status.items() if key != "status"}
        self.name = sample.get("metadata", {}).get("name", "")
        self.collection = kind.collection(self.namespace)
        self.path = f"{self.collection}/{self.name}"
        all_changes = changes(self.with_status, kind.schema)
        self.changes = [change for change in all_changes if change.path[0] != "status"]
        self.updates = [change for change in self.changes if change.path != ("metadata", "name")]
        self.status_changes = [change for change in all_changes if change.path[0] == "status"]

    def test(self) -> None:
        stored = "get" in self.kind.resource["verbs"]
        if stored:
            self.run.remove(self.path)
        self.vary(
            "create",
            self.changes,
            150,
            lambda change: Request("POST", self.collection + DRY_RUN, change.apply(self.body)),
        )
        if stored and self.store():
            self.update()
            self.patch()
            self.status()
            self.subresources()
            self.read()
            self.delete()
            if self.kind.name != "Widget":
                self.protobuf()
            self.tables()

    def compare(
        self,
        category: str,
        case: object,
        requests: Requests,
        known: Sequence[Difference] = (),
        view: View | None = None,
    ) -> list[Difference]:
        return self.run.compare(self.kind.name, category, f"{self.name}: {case}", requests, known, view)

    def vary(
        self,
        category: str,
        variations: list[Change],
        size: int,
        request: Callable[[Change], Requests],
        view: View | None = None,
    ) -> None:
        """The unchanged object first, then a sample that grows with the number of variations."""
        known = self.compare(
            category, "unchanged", request(Change(("metadata", "name"), self.name)), view=view
        )
        for change in self.run.sample(
            f"{self.kind.name} {self.name} {category}", variations, size * (0.5 + len(variations) / 1000)
        ):
            self.compare(category, change, request(change), known=known, view=view)

    def current(self) -> list[Json]:
        return [response.body for response in self.run.both("GET", self.path)]

    def store(self) -> bool:
        self.compare("apply", "first", Request("PATCH", self.path + "?fieldManager=first", self.body, APPLY))
        if self.kind.name in SELF_WRITTEN:
            time.sleep(3)
        stored = all(response.ok for response in self.run.both("GET", self.path))
        if not stored:
            print(
                f"{self.kind.name} {self.name} wasn't stored by both servers, so it is left out",
                file=sys.stderr,
            )
            self.run.remove(self.path)
        return stored

    def update(self) -> None:
        stored_objects = self.current()
        self.vary(
            "update",
            self.updates,
            60,
            lambda change: [Request("PUT", self.path + DRY_RUN, change.apply(old)) for old in stored_objects],
        )
        self.compare("update", "without a version", Request("PUT", self.path + DRY_RUN, self.body))
        self.compare(
            "update",
            "of an absent object",
            Request("PUT", self.path + "0" + DRY_RUN, self.body | {"metadata": {"name": self.name + "0"}}),
        )
        self.compare("create", "again", Request("POST", self.collection + DRY_RUN, self.body))
        self.compare(
            "create",
            "generated name",
            Request(
                "POST",
                self.collection + DRY_RUN,
                self.with_status | {"metadata": {"generateName": "generated-"}},
            ),
        )

    def patch(self) -> None:
        def part(change: Change, keyed: bool = True) -> Json:
            return change.fragment(self.body, self.kind.schema, keyed)

        def named_part(change: Change) -> Json:
            body = {"apiVersion": self.body["apiVersion"], "kind": self.kind.name} | part(change)
            return Change(("metadata", "name"), self.name).apply(body)

        patches: list[tuple[str, str, str, Callable[[Change], Json]]] = [
            ("merge patch", "", MERGE, lambda change: part(change, keyed=False)),
            ("strategic patch", "", STRATEGIC, part),
            ("JSON patch", "", JSON_PATCH, Change.json_patch),
            ("apply", "&fieldManager=first", APPLY, lambda change: change.apply(self.body)),
            ("apply, second manager", "&fieldManager=second", APPLY, named_part),
            ("apply, forced", "&fieldManager=second&force=true", APPLY, named_part),
        ]
        for category, query, media_type, body in patches:
            self.vary(
                category,
                self.updates,
                12,
                lambda change: Request("PATCH", self.path + DRY_RUN + query, body(change), media_type),
            )

    def status(self) -> None:
        if not self.kind.has_status:
            return
        path = self.path + "/status"
        if "status" in self.with_status:
            self.compare(
                "status", "first", Request("PATCH", path, {"status": self.with_status["status"]}, MERGE)
            )
        stored_objects = self.current()

        def put(change: Change) -> Requests:
            return [Request("PUT", path + DRY_RUN, change.apply(old)) for old in stored_objects]

        self.vary("status", self.status_changes, 80, put)
        for change in [
            Change(("metadata", "labels", "new"), "a"),
            Change(("metadata", "finalizers"), ["example.test/a"]),
            Change(("spec",), {}),
        ]:
            self.compare(
                "status", change, put(change), view=lambda response: _value_at(response.body, change.path)
            )
        self.vary(
            "update after status",
            self.updates,
            10,
            lambda change: [Request("PUT", self.path + DRY_RUN, change.apply(old)) for old in stored_objects],
        )

    def subresources(self) -> None:
        for entry in SUBRESOURCES:
            if self.kind.name not in entry["of"] or self.name != "plain":
                continue
            body = {"kind": self.kind.name, "metadata": {"name": self.name}} | entry["body"]
            schema = schema_of(
                self.run.reference, entry.get("described in", self.body["apiVersion"]), body["kind"]
            )
            variations = [change for change in changes(body, schema) if re.match(entry["vary"], str(change))]
            path = f"{self.path}/{entry['name']}{DRY_RUN}"
            media_type = STRATEGIC if entry["method"] == "PATCH" else "application/json"
            self.vary(
                entry["name"],
                variations,
                80,
                lambda change: Request(entry["method"], path, change.apply(body), media_type),
            )

    def read(self) -> None:
        only = f"{self.collection}?fieldSelector=metadata.name={self.name}"
        known = self.compare("read", "get", Request("GET", self.path))
        self.compare(
            "read",
            "list",
            Request("GET", only),
            known=known,
            view=lambda response: _first_item(response.body),
        )
        self.compare(
            "read",
            "metadata",
            Request("GET", only, headers=METADATA),
            known=known,
            view=lambda response: _first_item(response.body),
        )
        self.compare("table", "columns", Request("GET", only, headers=TABLE), view=_columns)
        if self.kind.has_status:
            self.compare(
                "table",
                "of the status",
                Request("GET", self.path + "/status", headers=TABLE),
                view=lambda response: response.body["kind"],
            )
        self.compare("table", "cells", Request("GET", only, headers=TABLE), view=_cells)
        for field in FIELDS.get(self.kind.name, []) + FIELDS["all"]:
            value = _value_at(self.current()[0], field.split("."))
            for term in ("=", "!=", "=0", f"={value if isinstance(value, (str, int)) else 'false'}"):
                self.compare(
                    "field selector",
                    field + term,
                    Request("GET", f"{only},{field}{term}"),
                    view=lambda response: len(response.body["items"]),
                )

    def protobuf(self) -> None:
        """Each server's encoding of the object is given to the other, as a new object."""

        def encoded(server: Server) -> Json:
            return server.call(
                "POST", self.collection + DRY_RUN, self.body, headers={"Accept": PROTOBUF}
            ).body

        def create(body: bytes) -> Request:
            return Request("POST", self.collection + DRY_RUN, body, PROTOBUF)

        bodies = [encoded(server) for server in self.run.servers]
        # The object may hold something generated, such as the selector of a Job.
        if not self.run.reference.send(create(bodies[0])).ok:
            return
        self.compare("protobuf", "request", create(bodies[0]))
        self.run.record(
            self.kind.name,
            "protobuf",
            f"{self.name}: response",
            [self.run.reference.send(create(body)) for body in bodies],
        )

    def delete(self) -> None:
        def outcome(response: Response) -> Json:
            metadata = response.body.get("metadata", {})
            return {
                key: metadata.get(key)
                for key in ("finalizers", "deletionTimestamp", "deletionGracePeriodSeconds")
            } | {"kind": response.body["kind"]}

        variants: list[Json] = [{}, {"propagationPolicy": "Foreground"}, {"preconditions": {"uid": "other"}}]
        for options in variants:
            self.compare(
                "delete", options, Request("DELETE", self.path, options | {"dryRun": ["All"]}), view=outcome
            )
        self.run.remove(self.path)

    def tables(self) -> None:
        def create(change: Change) -> Request:
            return Request("POST", self.collection + DRY_RUN, change.apply(self.body), headers=TABLE)

        sampled = self.run.sample(f"{self.kind.name} {self.name} valid", self.updates, 30)
        self.vary(
            "table",
            [change for change in sampled if self.run.reference.send(create(change)).ok],
            12,
            create,
            view=_cells,
        )


def _value_at(tree: Json, path: Sequence[str | int]) -> Json:
    for key in path:
        tree = tree.get(key) if isinstance(tree, dict) else None
    return tree


def _first_item(listed: Json) -> Json:
    return (listed["items"] or [{}])[0] | {"kind": listed["kind"], "apiVersion": listed["apiVersion"]}


def _columns(response: Response) -> Json:
    return {
        f"{index} {column['name']}": column | {"description": ""}
        for index, column in enumerate(response.body.get("columnDefinitions", []))
    }


def _cells(response: Response) -> Json:
    names = [column["name"] for column in response.body.get("columnDefinitions", [])]
    return [
        {
            name: re.sub(r"^\d+s$|^\d+m\d*s?$|(?<=:)3\d{4}", "_", str(cell))
            for name, cell in zip(names, row["cells"])
        }
        for row in response.body.get("rows", [])
    ]
