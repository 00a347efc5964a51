"""Expands the short forms of a step into objects."""
from apidiff.client import Json

from . import registry

CREATES_POD = {"container", "spec", "metadata", "volume", "pv"}


def pod(step: Json, node: str) -> Json:
    first = {"name": "c"} | step.get("container", {})
    spec = {"nodeName": node, "automountServiceAccountToken": False, "containers": [first]}
    if "volume" in step or "pv" in step:
        spec["volumes"] = [{"name": "v"} | step.get("volume", {"persistentVolumeClaim": {"claimName": "o"}})]
        if "volumeDevices" not in first:
            first.setdefault("volumeMounts", [{"name": "v", "mountPath": "/mnt/v"} | step.get("mount", {})])
    merged = spec | step.get("spec", {})
    for kind in merged.keys() & {"containers", "initContainers"}:
        merged[kind] = [container(entry) for entry in merged[kind]]
    return {"metadata": step.get("metadata", {}), "spec": merged}


def container(fields: Json) -> Json:
    full = {"image": registry.IMAGE} | fields
    if "run" in full:
        full["command"] = ["sh", "-c", full.pop("run")]
    return full


def volume_and_claim(fields: Json, namespace: str, node: str) -> tuple[Json, Json]:
    """The volume and its class are named after the namespace."""
    size = {"storage": "1Gi"}
    common = {
        "accessModes": fields.get("accessModes", ["ReadWriteOnce"]),
        "volumeMode": fields.get("volumeMode", "Filesystem"),
        "storageClassName": namespace,
    }
    here = {"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}
    affinity = {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}}
    volume = common | {"capacity": size, "nodeAffinity": affinity} | fields
    if "csi" in volume:
        volume["csi"] = {"driver": namespace, "volumeHandle": "handle"} | volume["csi"]
    return {"spec": volume}, {"spec": common | {"volumeName": namespace, "resources": {"requests": size}}}
