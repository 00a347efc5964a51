"""What the reference says about its kinds: paths, subresources and OpenAPI schemas."""
import functools
import pathlib

import yaml

from .client import Json, Server

HERE = pathlib.Path(__file__).parent


def load_cases(name: str) -> Json:
    return yaml.safe_load((HERE / "cases" / f"{name}.yaml").read_text())


def load_objects() -> list[Json]:
    return [
        entry
        for file in sorted((HERE / "objects").glob("*.yaml"))
        for entry in yaml.safe_load_all(file.read_text())
    ]


def prefix(api_version: str) -> str:
    return ("/apis/" if "/" in api_version else "/api/") + api_version


@functools.cache
def _get(server: Server, path: str) -> Json:
    response = server.call("GET", path)
    return response.body if response.ok else {}


class Schema:
    """A schema with its reference followed. `name` is the last part of the reference, such as `Quantity`."""

    def __init__(self, node: Json, definitions: dict[str, Json]) -> None:
        target = node.get("allOf", [node])[0].get("$ref", "").rpartition("/")[2]
        self.node = definitions.get(target, {}) | node
        self.definitions = definitions
        self.name = target.rpartition(".")[2]
        self.type = self.node.get("type")
        self.fields = self.node.get("properties", {})
        self.is_map = isinstance(self.node.get("additionalProperties"), dict)

    def child(self, key: str | int) -> "Schema":
        if isinstance(key, int):
            return Schema(self.node.get("items", {}), self.definitions)
        return Schema(
            self.node["additionalProperties"] if self.is_map else self.fields.get(key, {}), self.definitions
        )


class Kind:
    def __init__(self, server: Server, api_version: str, name: str) -> None:
        self.prefix = prefix(api_version)
        self.name = name
        resources = _get(server, self.prefix).get("resources", [])
        self.resource: Json = next(
            (entry for entry in resources if entry["kind"] == name and "/" not in entry["name"]), None
        )
        if self.resource:
            self.has_status = any(entry["name"] == self.resource["name"] + "/status" for entry in resources)
            self.schema = schema_of(server, api_version, name)

    def collection(self, namespace: str) -> str:
        scope = f"/namespaces/{namespace}" if self.resource["namespaced"] else ""
        return f"{self.prefix}{scope}/{self.resource['name']}"


def schema_of(server: Server, api_version: str, kind: str) -> Schema:
    definitions = _get(server, "/openapi/v3" + prefix(api_version))["components"]["schemas"]
    return Schema({"$ref": next(name for name in definitions if name.endswith("." + kind))}, definitions)
