"""Measures how long 100 pods take to be ready, and what the node's programs use while they idle."""
import time

from ..api import is_ready, wait
from . import manifests
from .journal import Journal
from .programs import Node
from .usage import cpu_seconds, mebibytes

PODS = 100
SETTLING_SECONDS = 30
IDLE_SECONDS = 90
PROBE = {"httpGet": {"port": 8080, "path": "/ok"}}
POD = {
    "container": {"command": ["serve"], "readinessProbe": PROBE, "livenessProbe": PROBE},
    "spec": {"automountServiceAccountToken": True},
}


def run(node: Node) -> dict[str, float]:
    namespace = node.job.node
    node.api.create_namespace(namespace)
    journal = node.journals[namespace] = Journal()
    # The programs' own start must not count.
    time.sleep(10)
    own = [process.pid for name, process in node.processes.items() if name != "containerd"]
    runtime = [node.processes["containerd"].pid]

    def all_ready() -> bool:
        return sum(map(is_ready, journal.pods.values())) == PODS

    began, used = time.monotonic(), cpu_seconds(own)
    for number in range(PODS):
        node.api.create("Pod", namespace, f"p{number}", manifests.pod(POD, node.job.node))
    wait("the pods to be ready", all_ready, 600)
    figures = {"ready_seconds": time.monotonic() - began, "start_cpu_seconds": cpu_seconds(own) - used}
    time.sleep(SETTLING_SECONDS)
    used, used_by_runtime = cpu_seconds(own), cpu_seconds(runtime)
    time.sleep(IDLE_SECONDS)
    node.check_programs()
    wait("the pods to stay ready", all_ready, 0)
    return figures | {
        "idle_millicores": 1000 * (cpu_seconds(own) - used) / IDLE_SECONDS,
        "containerd_idle_millicores": 1000 * (cpu_seconds(runtime) - used_by_runtime) / IDLE_SECONDS,
        "resident_mib": mebibytes(own, "VmRSS"),
        "anonymous_mib": mebibytes(own, "RssAnon"),
    }
