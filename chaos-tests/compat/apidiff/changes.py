"""The variations of an object: each changes one place, in a way that its schema suggests."""
import json
import re
from collections.abc import Iterator
from typing import NamedTuple, TypeAlias

from .client import Json
from .schema import Schema, load_cases

# The keys and indexes that lead to a place in an object.
Path: TypeAlias = tuple[str | int, ...]

VALUES = load_cases("values")
REMOVE = "(removed)"
# Metadata is the same code for all kinds, so little of it varies, except in these.
ALL_METADATA = ("ConfigMap", "Widget")


class Change(NamedTuple):
    path: Path
    value: Json

    def __str__(self) -> str:
        text = json.dumps(self.value)
        place = "".join(f"[{key}]" if isinstance(key, int) else f".{key}" for key in self.path)
        return f"{place} = {text if len(text) <= 120 else f'{text[:40]}... ({len(text)} characters)'}"

    def apply(self, tree: Json) -> Json:
        """A changed copy, which shares what it doesn't change."""
        if not self.path:
            return self.value
        key = self.path[0]
        rest = Change(self.path[1:], self.value)
        if isinstance(key, int):
            tree = tree or []
            changed = rest.apply(tree[key] if key < len(tree) else None)
            return tree[:key] + ([] if changed is REMOVE else [changed]) + tree[key + 1 :]
        tree = dict(tree or {})
        tree[key] = rest.apply(tree.get(key))
        return {name: value for name, value in tree.items() if value is not REMOVE}

    def json_patch(self) -> list[Json]:
        pointer = "".join("/" + str(key).replace("~", "~0").replace("/", "~1") for key in self.path)
        if self.value is REMOVE:
            return [{"op": "remove", "path": pointer}]
        return [
            {
                "op": "replace" if isinstance(self.path[-1], int) else "add",
                "path": pointer,
                "value": self.value,
            }
        ]

    def fragment(self, tree: Json, schema: Schema, keyed: bool) -> Json:
        """Only the changed part, as in a patch. If `keyed`, items of lists are named by their merge keys."""
        if not self.path:
            return None if self.value is REMOVE else self.value
        key = self.path[0]
        rest = Change(self.path[1:], self.value)
        if not isinstance(key, int):
            return {key: rest.fragment((tree or {}).get(key), schema.child(key), keyed)}
        keys = schema.node.get("x-kubernetes-list-map-keys")
        if not (keyed and keys):
            return self.apply(tree)
        identity = {name: tree[key][name] for name in keys if name in tree[key]}
        if rest.path:
            return [identity | rest.fragment(tree[key], schema.child(key), keyed)]
        return [identity | {"$patch": "delete"} if self.value is REMOVE else self.value]


def changes(tree: Json, schema: Schema) -> list[Change]:
    kind = tree["kind"]
    found = [change for change in _changes_below(tree, schema, ()) if _is_varied(change.path, kind)]
    found.append(Change(("metadata", "finalizers"), ["cleanup.example.test"]))
    for key in VALUES["annotations"].get(kind, []):
        found += [Change(("metadata", "annotations"), {key: value}) for value in VALUES["annotation values"]]
    return found


def _is_varied(path: Path, kind: str) -> bool:
    if path[0] == "metadata":
        return len(path) > 1 and (kind in ALL_METADATA or path[1] == "name")
    return path[0] not in ("kind", "apiVersion") or kind in ALL_METADATA


def _changes_below(tree: Json, schema: Schema, path: Path) -> Iterator[Change]:
    if isinstance(tree, list):
        for index, item in enumerate(tree):
            yield from _changes_of_value(item, schema.child(index), path + (index,))
    elif isinstance(tree, dict):
        for key, value in tree.items():
            yield from _changes_of_value(value, schema.child(key), path + (key,))
        for key in schema.fields:
            if key not in tree:
                yield from (Change(path + (key,), value) for value in _values_to_try(schema.child(key), key))
        if schema.is_map:
            item = schema.child("")
            keys = VALUES["keys"] + (VALUES["resource keys"] if item.name == "Quantity" else [])
            yield from (Change(path + (key,), _plausible_value(item)) for key in keys if key not in tree)
        else:
            yield Change(path + ("misspelt",), 1)


def _changes_of_value(value: Json, schema: Schema, path: Path) -> Iterator[Change]:
    name = next(key for key in reversed(path) if isinstance(key, str))
    others: list[Json]
    if isinstance(value, list):
        others = [[], value + value[:1], value[::-1], value + [_plausible_value(schema.child(0))]]
    elif isinstance(value, dict):
        others = [{}]
    elif isinstance(value, str):
        others = _values_to_try(schema, name) + [value.swapcase()] + ([1] if name == "value" else [])
    else:
        others = _values_to_try(schema, name) + [json.dumps(value)]
    yield from (Change(path, other) for other in [REMOVE, None, *others] if other != value)
    yield from _changes_below(value, schema, path)


def _scalar_type(schema: Schema) -> str:
    if schema.node.get("x-kubernetes-int-or-string"):
        return "IntOrString"
    names = schema.name, schema.node.get("format"), schema.type
    return next((name for name in names if name in VALUES["by type"]), "any")


def _values_to_try(schema: Schema, name: str) -> list[Json]:
    if schema.type == "array":
        items = _values_to_try(schema.child(0), name)
        return [[], items[:1] * 2] + [[item] for item in items]
    if schema.is_map:
        return [{}] + [{key: _plausible_value(schema.child(key))} for key in ("cpu", "Not Valid!")]
    if schema.fields:
        least = _plausible_value(schema)
        most = _plausible_value(schema, depth=2)
        return [most, {}] + ([least] if least not in ({}, most) else [])
    if name in VALUES["only"]:
        return list(VALUES["only"][name])
    if "enum" in schema.node:
        return [*schema.node["enum"], "", "Wrong"]
    values: list[Json] = VALUES["by type"][_scalar_type(schema)]
    if _scalar_type(schema) == "string":
        values = (
            values
            + ["x" * 64, "x" * 1100]
            + [
                value
                for pattern, more in VALUES["by name"].items()
                if re.search(pattern, name)
                for value in more
            ]
        )
    return values + ([2**63 - 1] if schema.node.get("format") == "int64" else [])


def _plausible_value(schema: Schema, depth: int = 0) -> Json:
    """A plausible value: all fields down to `depth`, and the required ones below."""
    if schema.type == "array":
        return [_plausible_value(schema.child(0), depth)]
    if schema.is_map:
        return {"cpu": _plausible_value(schema.child(""))}
    if schema.fields:
        keys = schema.fields if depth > 0 and len(schema.fields) < 12 else schema.node.get("required", [])
        return {key: _plausible_value(schema.child(key), depth - 1) for key in keys}
    return (schema.node.get("enum") or VALUES["by type"][_scalar_type(schema)])[0]
