"""One scenario on one node: takes its steps, and tells when their conditions hold."""
import glob
import json
import os
import re
import subprocess
import time
from pathlib import Path

from apidiff.client import MERGE, STRATEGIC, Json

from ..api import WITHOUT_NAMESPACE, collection, is_ready, wait
from . import manifests, observe, registry
from .configuration import MANIFESTS
from .csi import Driver
from .journal import Journal, uid_on_node
from .programs import Node


class Play:
    def __init__(self, node: Node, number: int, name: str) -> None:
        self.node, self.api, self.name = node, node.api, name
        self.namespace = f"ns-{node.job.number:03}-{number:03}"
        self.home = Path("/var/lib/host", self.namespace)
        self.home.mkdir(parents=True)
        self.journal = node.journals[self.namespace] = Journal()
        self.api.create_namespace(self.namespace)
        self.variables = {
            "$DIR": str(self.home),
            "$NS": self.namespace,
            "$NODE": node.job.node,
            "$ADDRESS": node.job.address,
        }
        text = json.dumps(node.job.scenarios[name]).replace("$REPO", registry.ADDRESS + "/$NS")
        for variable, value in self.variables.items():
            text = text.replace(variable, value)
        self.steps: list[Json] = json.loads(text)
        self.states: list[Json] = []
        self.compared: Json = None  # the last state that was compared with the recording
        self.has_differed = False
        self.began = 0.0
        self.static: set[str] = set()

    @property
    def step(self) -> Json:
        return self.steps[self.journal.step]

    def begin(self, index: int) -> None:
        self.journal.step, self.journal.versions = index, []
        for part in [self.step, *self.step.get("also", [])]:
            self._prepare(part)
            self._change_pod(part)
        self.began = self.journal.last_news = time.monotonic()

    def unmet(self) -> list[str]:
        unmet = []
        for part in [self.step, *self.step.get("also", [])]:
            until = part.get("until", "ready")
            conditions = [until] if isinstance(until, str) else until
            unmet += [condition for condition in conditions if not self._holds(part, condition)]
        return unmet

    def observe(self) -> Json:
        state: Json = {"unmet": self.unmet()}
        if "passing" in self.step:
            return state | {"pods": {"p": pod for pod in self._passing(self.step)[:1]}}
        pods = self.journal.pods
        uids = [uid_on_node(pod) for pod in pods.values()]
        paths = [str(self.home), *(f"{observe.KUBELET}/pods/{uid}" for uid in uids)]
        for depth in range(1, 5):
            paths += glob.glob(f"{observe.KUBELET}/plugins/{'*/' * depth}{self.namespace}")
        state |= {"pods": pods, "inside": {}, "cgroups": {}}
        for (name, pod), uid in zip(pods.items(), uids):
            running = []
            for container, key in self.node.runtime.newest(self.namespace, name).items():
                if container != "sandbox" and (pid := observe.pid(key)):
                    running.append(key)
                    state["inside"][f"{name}/{container}"] = observe.inside(pid)
                    links = glob.glob(f"/var/log/containers/*{key}.log")
                    paths += [*links, *(os.path.realpath(link) for link in links)]
            state["cgroups"] |= observe.cgroups(uid, running)
        state |= {"files": observe.files(paths), "mounts": observe.mounts([self.namespace, *uids])}
        return state | {"shown": {what: self._show(what) for what in self.step.get("show", [])}}

    def record(self, states: list[Json]) -> Json:
        names = self.journal.names | {value: variable for variable, value in self.variables.items()}
        history = {"calls": list(self.journal.calls), "events": list(self.journal.events)}
        return {"names": names, "states": states} | history

    def _prepare(self, step: Json) -> None:
        self.journal.faults |= step.get("fail", {})
        if "device" in step:
            self._attach_device()
        if "sh" in step:
            self._shell(step, step["sh"]).check_returncode()
        for reference, fields in step.get("create", {}).items():
            kind, name = self._parse(reference)
            self.api.create(kind, self.namespace, name, fields)
        if "driver" in step:
            self._start_driver(step["driver"])
        if "pv" in step:
            volume, claim = manifests.volume_and_claim(step["pv"], self.namespace, self.node.job.node)
            self.api.create("PersistentVolume", "", self.namespace, volume)
            self.api.create("PersistentVolumeClaim", self.namespace, "o", claim)
            wait("the claim", lambda: self._show("PersistentVolumeClaim status.phase") == "Bound")
        for reference, patch in step.get("patch", {}).items():
            self.api.must("PATCH", self._path(reference), patch, STRATEGIC)
        if "remove" in step:
            self.api.must("DELETE", self._path(step["remove"]))
        if "attach" in step:
            for entry in self.api.must("GET", collection("VolumeAttachment"))["items"]:
                if entry["spec"]["attacher"] == self.namespace:
                    path = self._path(f"VolumeAttachment/{entry['metadata']['name']}/status")
                    self.api.must("PATCH", path, {"status": step["attach"]}, MERGE)

    def _change_pod(self, step: Json) -> None:
        name = step.get("pod", "p")
        path = self._path("Pod/" + name)
        if "static" in step:
            pod = manifests.pod(step, "") | {"apiVersion": "v1", "kind": "Pod"}
            pod["metadata"] |= {"name": name, "namespace": self.namespace}
            (self.home / "new").write_text(json.dumps(pod))
            (self.home / "new").rename(MANIFESTS / f"{self.namespace}.json")
            self.static.add(name)
        elif step.keys() & manifests.CREATES_POD:
            self.api.create("Pod", self.namespace, name, manifests.pod(step, self.node.job.node))
        if "resize" in step:
            spec = {"containers": [{"name": "c", "resources": step["resize"]}]}
            self.api.must("PATCH", path + "/resize", {"spec": spec}, STRATEGIC)
        if "debug" in step:
            spec = {"ephemeralContainers": [manifests.container(step["debug"])]}
            self.api.must("PATCH", path + "/ephemeralcontainers", {"spec": spec}, STRATEGIC)
        for method, container in step.get("cri", {}).items():
            key = self.node.runtime.newest(self.namespace, name)[container]
            field = "pod_sandbox_id" if container == "sandbox" else "container_id"
            self.node.runtime.call(method, {field: key})
        if "delete" in step:
            self.api.must("DELETE", self._path("Pod/" + self._pod_name(step)), step["delete"])
        if "shutdown" in step:
            self.node.shut_down()
        if "end" in step and self.static:
            (MANIFESTS / f"{self.namespace}.json").unlink()
        elif "end" in step:
            self.api.must("DELETE", collection("Pod", self.namespace))

    def _holds(self, step: Json, condition: str) -> bool:
        pod = self.journal.pods.get(self._pod_name(step))
        verb, _, argument = condition.partition(" ")
        match verb:
            case "ready" | "gone":
                return pod is not None and (pod["gone"] if verb == "gone" else is_ready(pod))
            case "empty":
                return all(pod["gone"] for pod in self.journal.pods.values())
            case "event":
                return any(event["reason"] == argument for event in self.journal.events)
            case "call":
                return any(call["method"] == argument for call in self.journal.calls)
            case "seconds":
                return time.monotonic() - self.began > int(argument)
            case "sh":
                return self._shell(step, argument).returncode == 0
            case "shown":
                return _matches(argument, self._show(step["show"][0]))
        if "passing" in step:
            return bool(self._passing(step))
        return pod is not None and _matches(condition, pod["status"])

    def _passing(self, step: Json) -> list[Json]:
        return [pod for pod in self.journal.versions if _matches(step["until"], pod["status"])]

    def _show(self, what: str) -> Json:
        subject, _, argument = what.partition(" ")
        match subject:
            case "sh":
                return self._shell(self.step, argument).stdout
            case "events":
                events = [event for event in self.node.events if re.fullmatch(argument, event["reason"])]
                return sorted({"{type} {reason}: {message}".format_map(event) for event in events})
            case "runtime":
                selector = {"filter": {"label_selector": {"io.kubernetes.pod.namespace": self.namespace}}}
                found = self.node.runtime.call("ListContainers", selector).get("containers", [])
                found += self.node.runtime.call("ListPodSandbox", selector).get("items", [])
                return " ".join(sorted(self.journal.names.get(entry["id"], "") for entry in found))
        response = self.api.call("GET", self._path(subject))
        value = response.body
        if not response.ok:
            return f"{response.code} {value['message'] if isinstance(value, dict) else value}"
        for key in filter(None, argument.split(".")):
            if isinstance(value, list):
                value = {entry.get("name", entry.get("type")): entry for entry in value}
            value = (value or {}).get(key)
        return value.decode(errors="replace") if isinstance(value, bytes) else value

    def _shell(self, step: Json, script: str) -> subprocess.CompletedProcess[str]:
        """`$c` is the process id of the container `c`. It is an error to name one that doesn't run."""
        containers = self.node.runtime.newest(self.namespace, self._pod_name(step))
        variables = {name: pid for name, key in containers.items() if (pid := observe.pid(key))}
        variables["PATH"] = os.environ["PATH"]
        command = ["sh", "-euc", script]
        return subprocess.run(command, cwd=self.home, env=variables, capture_output=True, text=True)

    def _start_driver(self, options: Json) -> None:
        spec = {"attachRequired": False, "volumeLifecycleModes": ["Persistent", "Ephemeral"]}
        self.api.create("CSIDriver", "", self.namespace, {"spec": spec | options.get("spec", {})})
        if not options.get("absent"):
            self.driver = Driver(self.namespace, options, self.home, self.node.schemas, self.journal)
            wait("the driver", lambda: self._show(f"CSINode spec.drivers.{self.namespace}.nodeID") == "id")

    def _attach_device(self) -> None:
        image = self.home.with_suffix(".img")
        image.touch()
        os.truncate(image, 16 << 20)
        device = subprocess.check_output(["losetup", "--find", "--show", image], text=True).strip()
        # The kernel puts off the detaching until this process and all mounts are gone.
        os.open(device, os.O_RDONLY)
        subprocess.run(["losetup", "--detach", device], check=True)
        (self.home / "device").symlink_to(device)

    def _pod_name(self, step: Json) -> str:
        name: str = step.get("pod", "p")
        return f"{name}-{self.node.job.node}" if name in self.static else name

    def _parse(self, reference: str) -> tuple[str, str]:
        kind, _, name = reference.partition("/")
        usual = {"Pod": "p", "Node": self.node.job.node, "CSINode": self.node.job.node}
        return kind, name or usual.get(kind, self.namespace if kind in WITHOUT_NAMESPACE else "o")

    def _path(self, reference: str) -> str:
        kind, name = self._parse(reference)
        return f"{collection(kind, self.namespace)}/{name}"


def _matches(pattern: str, value: Json) -> bool:
    text = json.dumps(value, separators=(",", "="), sort_keys=True)
    return bool(re.search(pattern, text.replace('"', "")))
