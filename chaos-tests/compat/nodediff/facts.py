"""Turns what was observed into facts, each with a key and a value, and masks what is arbitrary."""
import base64
import itertools
import json
import re
from collections.abc import Iterator
from typing import TypeAlias

from apidiff.client import Json

Facts: TypeAlias = dict[str, str]

MASKS = [
    (r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|\+00:00)", "<time>"),
    (r"\.\.\d{4}(_\d\d){5}\.\d+", "..<time>"),
    (r"sha256:[0-9a-f]{64}", "<digest>"),
    (r"csi-[0-9a-f]{64}", "csi-<hash>"),
    (r'(?<=")[0-9a-f]{64}(?=\\?")', "<id>"),
    (r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "<uid>"),
    (r"10\.244\.\d+\.\d+", "<pod address>"),
    (r"10\.96\.(?!0\.10?\b)\d+\.\d+", "<service address>"),
    (r"kube-api-access-\w{5}", "kube-api-access"),
    (r"(/containers/[\w-]+/)[0-9a-f]{8}\b", r"\1<random>"),
    (r"/dev/loop\d+", "/dev/loop"),
    (r"-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----", "<certificate>"),
    (r"in [\d.]+m?s \([\d.]+m?s including", "in <time> (<time> including"),
    (r"Image size: \d+", "Image size: <size>"),
    (r"(devtmpfs [\w, ]*)size=\d+k", r"\1size=<half of the memory>"),
    (r"(available: |was using )\d+(Ki|Mi)?", r"\1<amount>"),
    (r"\.log\.\d{8}-\d{6}", ".log.<time>"),
]
# The order of these lists means nothing, and the named field identifies an entry.
KEYED = {"conditions": "type", "envs": "key", "mounts": "container_path"}
# Timers cause these calls, so they have no place in the order.
PERIODIC = ("ExecSync", "GET", "ReopenContainerLog")
# A kubelet, or the API server's authorizer, sometimes reads one of its caches too early or too late.
CACHE_RACES = r'failed to sync \w+ cache|object "\S+" not registered|no relationship found between node'
# This entry isn't compared. It tells by which step each kind of event had all its messages.
EVENT_STEPS = "steps of events"


def of(record: Json) -> Facts:
    record = _mask(record)
    facts: Facts = {}
    for number, state in enumerate(record["states"]):
        for name, pod in state.get("pods", {}).items():
            facts.update(_flatten(f"{number} status {name} ", pod["status"] | {"gone": pod["gone"]}))
        for facet in ["files", "mounts", "cgroups", "inside", "shown"]:
            for name, value in state.get(facet, {}).items():
                if name.endswith("vol_data.json"):
                    mode, brace, rest = value.partition("{")
                    value = {"mode": mode} | json.loads(brace + rest or "{}")
                facts.update(_flatten(f"{number} {facet} {name}", value))
        if state["unmet"]:
            facts[f"{number} unmet"] = ", ".join(state["unmet"])
    return facts | _events(record) | _calls(record)


def _mask(record: Json) -> Json:
    text = json.dumps(record | {"names": None})
    for value, name in record["names"].items():
        text = text.replace(value, name)
    text = re.sub(r"eyJ[\w-]+\.(eyJ[\w-]+)\.[\w-]+", _token, text)
    for pattern, mask in MASKS:
        text = re.sub(pattern, mask, text)
    return json.loads(text)


def _token(match: re.Match[str]) -> str:
    claims = json.loads(base64.urlsafe_b64decode(match[1] + "=="))
    bound = sorted(claims["kubernetes.io"])
    return f"<token for {claims['aud']} and {claims['exp'] - claims['iat']} s with {bound}>"


def _flatten(key: str, value: Json) -> Iterator[tuple[str, str]]:
    if isinstance(value, list) and value and isinstance(value[0], dict):
        field = KEYED.get(key.rpartition(".")[2])
        value = {entry.pop(field, index): entry for index, entry in enumerate(value)}
    if isinstance(value, dict) and value:
        for name, inner in value.items():
            yield from _flatten(f"{key}.{name}", inner)
    elif value is not None:
        yield key, value if isinstance(value, str) else json.dumps(value)


def _events(record: Json) -> Facts:
    messages: dict[str, set[str]] = {}
    steps = {}
    for event in record["events"]:
        # A probe may or may not hit a container that is being stopped.
        if event["reason"] == "Unhealthy" and event["step"] == len(record["states"]) - 1:
            continue
        if re.search(CACHE_RACES, event.get("message", "")):
            continue
        about = event["involvedObject"]
        words = [about["name"], about.get("fieldPath"), event["source"].get("component"), event["type"]]
        key = " ".join(filter(None, ["event", *words, event["reason"]]))
        if (message := event.get("message", "")) not in messages.setdefault(key, set()):
            messages[key].add(message)
            steps[key] = event["step"]
    facts = {key: " | ".join(sorted(texts)) for key, texts in messages.items()}
    return facts | {EVENT_STEPS: json.dumps(steps, sort_keys=True)}


def _calls(record: Json) -> Facts:
    """A call that is repeated counts once. The scenarios of garbage collection look at what was removed."""
    values: dict[str, list[str]] = {}
    orders: dict[str, list[str]] = {}
    has_hook = "preStop" in json.dumps(record["states"][0])
    for call in record["calls"]:
        method, request = call["method"], call["request"]
        if method.startswith("Remove"):
            continue
        owner = re.fullmatch("<uid of (.*)>", call["subject"])
        pod = call["pod"] or (owner[1] if owner else "p")
        name = f"{method}({call['subject']})"
        # The time for a hook, or for the containers before a sidecar, comes off the default grace period.
        if method == "StopContainer" and (has_hook or "(side" in name):
            request["timeout"] = re.sub(r"^([12]\d|30)$", "<rest of 30>", request.get("timeout", ""))
        # RunPodSandbox has the same.
        request.pop("sandbox_config", None)
        for key, value in _flatten(f"call {pod} {name} ", request):
            values.setdefault(key, []).append(value)
        if method not in PERIODIC or "hook" in json.dumps([name, request]):
            orders.setdefault(pod, []).append(name + ("!" if "error" in call else ""))
    facts = {key: " | ".join(dict.fromkeys(seen)) for key, seen in values.items()}
    return facts | {f"order {pod}": _order(names) for pod, names in orders.items()}


def _order(names: list[str]) -> str:
    """Containers are stopped in parallel, except for sidecars. Scenarios name those `side…`."""
    kept: list[str] = []
    done: set[str] = set()
    for name in names:
        if name not in done:
            kept.append(name)
            done.add(name)
        # A call that has been undone is news again.
        if undone := re.match(r"NodeUn(.)(.*)", name):
            done.discard(f"Node{undone[1].upper()}{undone[2]}")
    parallel = re.compile(r"StopContainer\((?!side)")
    runs = itertools.groupby(kept, lambda name: bool(parallel.match(name)))
    ordered: list[str] = []
    for is_parallel, run in runs:
        ordered += sorted(run, key=lambda name: name.rstrip("!")) if is_parallel else run
    return " ".join(ordered)
