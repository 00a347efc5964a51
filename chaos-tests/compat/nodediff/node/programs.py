"""Starts a node's programs, and follows its pods and events."""
import os
import subprocess
import time
from pathlib import Path

import grpc

from apidiff.client import Json

from ..api import Api, is_ready, wait
from ..job import SERVER, Job
from . import configuration, logind, manifests, registry, rpc, web
from .cri import Runtime
from .journal import Journal


class Node:
    def __init__(self, job: Job) -> None:
        self.job = job
        self.path = "/api/v1/nodes/" + job.node
        self.api = Api(str(job.pki / "admin.conf"))
        self.api.address = f"{SERVER}:6443"
        self.schemas = rpc.Schemas(Path(job.out, "protos"))
        self.journals: dict[str, Journal] = {}
        self.events: list[Json] = []
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.started_at: dict[str, float] = {}
        self.is_shut_down = False
        web.serve_http(self.journals)
        self.health = web.serve_health()
        self._spawn("containerd", configuration.containerd(job))
        wait("containerd", Path("/run/containerd/containerd.sock").exists)
        self.runtime = Runtime(self.schemas, self.journals)
        wait("the first images", self._pull)
        self.api.watch("/api/v1/pods", "spec.nodeName=" + job.node, self._receive_pod)
        self.api.watch("/api/v1/events", "", self._receive_event)
        if job.kubelet and "shutdownGracePeriod" in job.settings:
            self._spawn("dbus", ["dbus-daemon", "--session", "--address=unix:path=" + logind.BUS])
            wait("D-Bus", Path(logind.BUS).exists)
            self.logind = logind.Logind()
        self._start()
        wait("the node to be ready", self._is_ready)
        if job.kube_proxy:
            self._spawn("kube-proxy", configuration.kube_proxy(job, job.kube_proxy))

    def restart(self) -> None:
        """Kills the agent, and returns when its successor has rejected a new pod."""
        self.processes[self.job.side].kill()
        self.processes[self.job.side].wait()
        self._start()
        self.await_rejection()
        wait("the node to be ready", self._is_ready)

    def await_rejection(self) -> None:
        """Creates a pod that doesn't fit, and waits for its event. A kubelet sends its events in order."""
        name = f"{self.job.node}-{time.monotonic_ns()}"
        journal = self.journals["default"] = Journal()
        spec = {"nodeSelector": {"no": "node"}, "tolerations": [{"operator": "Exists"}]}
        self.api.create("Pod", "default", name, manifests.pod({"spec": spec}, self.job.node))
        wait("a rejection", lambda: any(one["involvedObject"]["name"] == name for one in journal.events), 400)

    def shut_down(self) -> None:
        """Tells each side in the way in which systemd would."""
        if self.is_shut_down:
            return
        self.is_shut_down = True
        if self.job.kubelet:
            return self.logind.announce_shutdown()
        systemctl = Path("/run/bin/systemctl")
        systemctl.parent.mkdir()
        systemctl.write_text("#!/bin/sh\necho stopping\nexit 1\n")
        systemctl.chmod(0o755)
        self.processes["agent"].terminate()

    def ping(self) -> None:
        """Takes as long as the API server and the runtime need for a response."""
        self.check_programs()
        self.api.call("GET", self.path)
        self.runtime.call("Version", {})

    def check_programs(self) -> None:
        for name, process in self.processes.items():
            if process.poll() is not None and not self.is_shut_down:
                raise ChildProcessError(f"{name} has exited with {process.returncode}")

    def _start(self) -> None:
        job = self.job
        command = configuration.kubelet(job, job.kubelet) if job.kubelet else configuration.agent(job)
        self._spawn(job.side, command)

    def _spawn(self, name: str, command: list[str]) -> None:
        own = {"PATH": "/run/bin:" + os.environ["PATH"], "DBUS_SYSTEM_BUS_ADDRESS": "unix:path=" + logind.BUS}
        self.started_at[name] = time.monotonic()
        with open(self.job.directory / f"{name}.log", "a") as log:
            self.processes[name] = subprocess.Popen(command, stdout=log, stderr=log, env=os.environ | own)

    def _pull(self) -> bool:
        try:
            for image in [registry.PAUSE, registry.IMAGE]:
                self.runtime.call("PullImage", {"image": {"image": image}})
        except grpc.RpcError:  # containerd listens before it is initialised
            return False
        return True

    def _is_ready(self) -> bool:
        self.check_programs()
        response = self.api.call("GET", self.path)
        return response.ok and is_ready(response.body)

    def _receive_pod(self, change: str, pod: Json) -> None:
        if journal := self.journals.get(pod["metadata"]["namespace"]):
            journal.add_pod(change, pod)

    def _receive_event(self, _: str, event: Json) -> None:
        if self.job.node not in (event.get("source", {}).get("host"), event.get("reportingInstance")):
            return
        if event["involvedObject"]["kind"] == "Node":
            self.events.append(event)
        elif journal := self.journals.get(event["metadata"]["namespace"]):
            journal.add_event(event)
