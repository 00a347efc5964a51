"""Measures how long a node with many Services takes for its first rules, and for an endpoint's change."""
import socket
import statistics
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from apidiff.client import MERGE

from .. import services
from ..job import Job
from . import usage
from .programs import Node

CHANGES = 5
# kube-proxy delays a change that follows another one within a second.
PAUSE_SECONDS = 3
PATIENCE_SECONDS = 1800


def run(job: Job) -> dict[str, float]:
    _serve_targets()
    # An agent's node is only ready after its first rules, so the connections must begin before it starts.
    first = ThreadPoolExecutor(1).submit(_reach, services.TARGETS, 0.05)
    node = Node(job)
    name = "kube-proxy" if job.kube_proxy else job.side
    target, reached_at = first.result()
    proxy = [node.processes[name].pid]
    figures = {"first_sync_seconds": reached_at - node.started_at[name]}
    time.sleep(PAUSE_SECONDS)
    figures["first_sync_cpu_seconds"] = used = usage.cpu_seconds(proxy)
    delays = []
    for _ in range(CHANGES):
        others = [other for other in services.TARGETS if other != target]
        began = time.monotonic()
        node.api.must("PATCH", services.observed_slice(), services.endpoints(others), MERGE)
        target, reached_at = _reach(others, 0.001)
        delays.append(reached_at - began)
        time.sleep(PAUSE_SECONDS)
    node.check_programs()
    return figures | {
        "change_ms": 1000 * statistics.median(delays),
        "change_cpu_ms": 1000 * (usage.cpu_seconds(proxy) - used) / CHANGES,
        "anonymous_mib": usage.mebibytes(proxy, "RssAnon"),
    }


def _serve_targets() -> None:
    """Tells each client the address at which its connection has arrived."""
    for address in services.TARGETS:
        subprocess.run(["ip", "address", "add", f"{address}/32", "dev", "lo"], check=True)
    listener = socket.create_server(("0.0.0.0", services.PORT))

    def serve() -> None:
        while True:
            with listener.accept()[0] as connection:
                connection.sendall(connection.getsockname()[0].encode())

    threading.Thread(target=serve, daemon=True).start()


def _reach(targets: list[str], pause: float) -> tuple[str, float]:
    """Connects to the observed Service until one of `targets` responds. Returns that one, and the time."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while time.monotonic() < deadline:
        try:
            with socket.create_connection((services.OBSERVED_ADDRESS, services.PORT), 0.1) as connection:
                if (target := connection.recv(64).decode()) in targets:
                    return target, time.monotonic()
        except OSError:
            pass
        time.sleep(pause)
    raise TimeoutError(f"failed to reach {targets} through the Service")
