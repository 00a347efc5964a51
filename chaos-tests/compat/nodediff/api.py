"""Requests and watches that must succeed."""
import http.client
import json
import threading
import time
from collections.abc import Callable

from apidiff.client import JSON, Json, Server

GROUPS = {
    "CSIDriver": "storage.k8s.io/v1",
    "CSINode": "storage.k8s.io/v1",
    "StorageClass": "storage.k8s.io/v1",
    "VolumeAttachment": "storage.k8s.io/v1",
    "PriorityClass": "scheduling.k8s.io/v1",
    "RuntimeClass": "node.k8s.io/v1",
    "EndpointSlice": "discovery.k8s.io/v1",
}
WITHOUT_NAMESPACE = {*GROUPS, "Namespace", "Node", "PersistentVolume"} - {"EndpointSlice"}


class Refused(Exception):
    pass


class Api(Server):
    def must(self, method: str, path: str, body: Json = None, media_type: str = JSON) -> Json:
        response = self.call(method, path, body, media_type)
        if not response.ok:
            raise Refused(f"failed to {method} {path}: {response.body}")
        return response.body

    def create(self, kind: str, namespace: str, name: str, fields: Json) -> Json:
        metadata = {"name": name} | fields.get("metadata", {})
        head = {"apiVersion": GROUPS.get(kind, "v1"), "kind": kind, "metadata": metadata}
        return self.must("POST", collection(kind, namespace), fields | head)

    def create_namespace(self, name: str) -> None:
        self.create("Namespace", "", name, {})
        account = collection("ServiceAccount", name) + "/default"
        wait("the default service account", lambda: self.call("GET", account).ok)

    def watch(self, path: str, selector: str, receive: Callable[[str, Json], None]) -> None:
        """Passes on all later changes, in another thread."""

        def follow(version: str) -> None:
            while True:
                connection = http.client.HTTPSConnection(self.address, context=self.tls)
                query = f"watch=1&fieldSelector={selector}&resourceVersion={version}"
                connection.request("GET", f"{path}?{query}", headers=self.headers)
                for change in map(json.loads, connection.getresponse()):
                    version = change["object"]["metadata"]["resourceVersion"]
                    receive(change["type"], change["object"])

        start = self.must("GET", path + "?limit=1")["metadata"]["resourceVersion"]
        threading.Thread(target=follow, args=[start], daemon=True).start()


def collection(kind: str, namespace: str = "") -> str:
    group = "/apis/" + GROUPS[kind] if kind in GROUPS else "/api/v1"
    scope = "" if kind in WITHOUT_NAMESPACE else "/namespaces/" + namespace
    return f"{group}{scope}/{kind.lower()}{'es' if kind.endswith('s') else 's'}"


def is_ready(pod_or_node: Json) -> bool:
    conditions = pod_or_node["status"].get("conditions", [])
    return any((entry["type"], entry["status"]) == ("Ready", "True") for entry in conditions)


def wait(what: str, condition: Callable[[], object], seconds: float = 180) -> None:
    start = time.monotonic()
    while not condition():
        waited = time.monotonic() - start
        if waited > seconds:
            raise TimeoutError(f"failed to wait for {what}")
        time.sleep(min(0.02 + waited / 4, 0.5))
