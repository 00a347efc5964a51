"""Removes what may differ between two clusters: ids, times, addresses, hashes and random names."""

import json
import re

DROPPED = {
    "managedFields",
    "resourceVersion",
    # Trireme doesn't write this annotation, from which kube-proxy computes a latency metric.
    "endpoints.kubernetes.io/last-change-trigger-time",
}
# Kubernetes 1.34 doesn't write this field for these resources.
NEWER = {"deployments": "terminatingReplicas", "replicasets": "terminatingReplicas"}
# How often a controller rewrites these depends on timing.
UNCOUNTED = {"endpointslices", "replicasets", "deployments"}
LETTERS = "[bcdfghjklmnpqrstvwxz2456789]"
PATTERNS = [
    (r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "UID"),
    (r"\d{4}-\d\d-\d\dT[\d:.]+Z", "TIME"),
    (r"\b10\.\d+\.\d+\.\d+", "IP"),
    (rf"-{LETTERS}{{5}}\b", "-*"),
]


def masked(snapshot, hashes):
    """Returns each resource's objects in masked form. `hashes` collects the image for which each hash stands."""
    for item in snapshot["replicasets"] + snapshot["controllerrevisions"]:
        template = item.get("data", item)["spec"]["template"]
        suffix = item["metadata"]["name"].rsplit("-", 1)[-1]
        if re.fullmatch(LETTERS + "{6,10}", suffix):
            hashes[suffix] = "HASH." + template["spec"]["containers"][0]["image"]
    result = {}
    for resource, items in snapshot.items():
        if resource == "events":
            items = filter(None, map(event, items))
        result[resource] = [mask(item, hashes, resource) for item in items]
    return result


def event(item):
    about = item["involvedObject"]
    # Trireme provisions volumes by itself. The other events depend on races.
    if about["kind"] == "PersistentVolumeClaim" or item["reason"].startswith(("FailedToUpdateEndpoint", "FailedUpdate")):
        return None
    # Kubernetes 1.36 begins some messages with a capital letter, and 1.34 doesn't.
    message = item["message"].removeprefix("(combined from similar events): ")
    text = f"{about['kind']} {about['name']} {item['type']} {item['reason']}: {message[:1].lower()}{message[1:]}"
    return {"metadata": {"name": re.sub(r" \(selector: .*\) ", " ", text)}}


def mask(item, hashes, resource):
    text = json.dumps(item)
    for value, name in hashes.items():
        text = text.replace(value, name)
    for pattern, name in PATTERNS:
        text = re.sub(pattern, name, text)
    item = json.loads(text)
    if resource in UNCOUNTED:
        item["metadata"].pop("generation", None)
        item.get("status", {}).pop("observedGeneration", None)
    item.get("status", {}).pop(NEWER.get(resource), None)
    if resource == "endpointslices":
        # Upstream's mirroring controller loses this field in an update.
        item["metadata"].pop("generateName", None)
    if resource == "jobs" and item["spec"]["suspend"]:
        # Kubernetes 1.36 clears this field, and 1.34 doesn't.
        item["status"].pop("startTime", None)
    return tidy(item)


def tidy(value, key=None):
    if isinstance(value, dict):
        fields = ((name, tidy(field, name)) for name, field in value.items() if name not in DROPPED)
        return {name: field for name, field in fields if field not in (None, {}, [])}
    if isinstance(value, list):
        items = [tidy(item) for item in value]
        is_set = key in ("endpoints", "subsets", "addresses", "ports", "conditions")
        return sorted(items, key=order) if is_set else items
    return value


def order(value):
    return json.dumps([value.get("type"), value] if isinstance(value, dict) else value, sort_keys=True)


def leaves(value, path):
    if isinstance(value, (dict, list)):
        for key, item in value.items() if isinstance(value, dict) else enumerate(value):
            yield from leaves(item, f"{path}.{key}")
    else:
        yield path, value


def differences(reference, candidate):
    """One line for each difference between two masked snapshots."""
    found = set()
    for resource in reference:
        for name in {item["metadata"]["name"] for item in reference[resource] + candidate[resource]}:
            ours, theirs = (
                sorted((item for item in side[resource] if item["metadata"]["name"] == name), key=order)
                for side in (candidate, reference)
            )
            if resource == "events":
                ours, theirs = ours[:1], theirs[:1]
            if len(ours) != len(theirs):
                found.add(f"{resource} {name}: {len(theirs)} in the reference, {len(ours)} in the candidate")
                continue
            for one, other in zip(theirs, ours):
                one, other = dict(leaves(one, "")), dict(leaves(other, ""))
                for path in one.keys() | other.keys():
                    if one.get(path) != other.get(path):
                        found.add(f"{resource} {name} {path}: {one.get(path)!r} against {other.get(path)!r}")
    return found
