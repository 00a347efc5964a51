"""A control plane in a network namespace without a way out, and the nodes that join it."""
import contextlib
import ctypes
import dataclasses
import json
import os
import secrets
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from . import services
from .api import Api, wait
from .job import SERVER, Job

CLONE_NEWNET = 0x40000000
ENDS_WITH_PARENT = ["setpriv", "--pdeathsig=KILL"]
HERE = Path(__file__).parent
PROTOS = ["cri/runtime.proto", "csi/csi.proto", "csi/pluginregistration.proto"]


def run(jobs: list[Job], at_once: int) -> None:
    out = Path(jobs[0].out)
    out.mkdir(parents=True, exist_ok=True)
    subprocess.run(["protoc", "-o", out / "protos", *PROTOS], cwd=HERE.parents[2] / "proto", check=True)
    for number, job in enumerate(jobs):
        job.number = number
    _enter_network()
    with _control_plane(jobs[0].binary, out), ThreadPoolExecutor(at_once) as pool:
        if jobs[0].services:
            services.create(str(out / "pki/admin.conf"), jobs[0].services)
        succeeded = list(pool.map(_run_node, jobs))
    if not all(succeeded):
        sys.exit(f"failed to run {succeeded.count(False)} nodes")


def _enter_network() -> None:
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "failed to create a network namespace")
    # Without an address of its own, the bridge would take one from a node that may leave.
    script = f"""link set lo up
        link add cluster up address 02:00:00:00:00:01 type bridge
        address add {SERVER}/24 dev cluster"""
    subprocess.run(["ip", "-batch", "-"], input=script, text=True, check=True)
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        del os.environ[name]


@contextlib.contextmanager
def _control_plane(binary: str, out: Path) -> Iterator[None]:
    common = ["--pki", str(out / "pki"), "--address", SERVER]
    subprocess.run([binary, "keys", *common], check=True, stdout=subprocess.DEVNULL)
    # On a busy disk, the store would hold up the nodes.
    store = tempfile.TemporaryDirectory(prefix="nodediff-", dir="/dev/shm")
    # A node that restarts slowly must not count as lost.
    flags = [f"--data={store.name}/store", "--cni=none", "--node-monitor-grace-period=1h"]
    with open(out / "server.log", "w") as log:
        server = subprocess.Popen([*ENDS_WITH_PARENT, binary, "server", *common, *flags], stderr=log)
    try:
        api = Api(str(out / "pki/admin.conf"))
        wait("the API server", lambda: server.poll() or api.call("GET", "/readyz").ok)
        if server.poll():
            sys.exit((out / "server.log").read_text())
        token = {
            "token-id": "joiner",
            "token-secret": secrets.token_hex(8),
            "usage-bootstrap-authentication": "true",
            "auth-extra-groups": "system:bootstrappers:kubeadm:default-node-token",
        }
        secret = {"type": "bootstrap.kubernetes.io/token", "stringData": token}
        api.create("Secret", "kube-system", "bootstrap-token-joiner", secret)
        (out / "pki/token").write_text("joiner." + token["token-secret"])
        yield
    finally:
        server.kill()
        server.wait()
        store.cleanup()


def _run_node(job: Job) -> bool:
    job.directory.mkdir()
    (job.directory / "job.json").write_text(json.dumps(dataclasses.asdict(job)))
    with _cgroups() as groups:
        environment = os.environ | {
            "NODE": job.node,
            "ADDRESS": job.address,
            "GATEWAY": SERVER,
            "DISK": str(job.directory / "disk"),
            "CGROUPS": " ".join(map(str, groups)),
            "STAGE": "",
            "GRPC_ENABLE_FORK_SUPPORT": "0",
        }
        worker = [sys.executable, "-B", "-m", "nodediff.node", str(job.directory / "job.json")]
        command = [*ENDS_WITH_PARENT, "sh", str(HERE / "node/machine.sh"), *worker]
        failed = subprocess.run(command, env=environment, stdin=subprocess.DEVNULL).returncode
    if failed:
        for log in job.directory.glob("*.log"):
            print(f"--- {log}", *log.read_text(errors="replace").splitlines()[-8:], sep="\n")
    return not failed


@contextlib.contextmanager
def _cgroups() -> Iterator[list[Path]]:
    """Creates a cgroup in each hierarchy."""
    name = "nodediff-" + secrets.token_hex(4)
    root = Path("/sys/fs/cgroup")
    own = [line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines()]
    version_1 = [root / names.removeprefix("name=") / path[1:] / name for names, path in own if names]
    if (root / "cgroup.controllers").exists():
        version_1 = []
    groups = version_1 or [root / name]
    for group in groups:
        group.mkdir()
        for file in ["cpuset.cpus", "cpuset.mems"]:
            if version_1 and (group / file).exists():
                (group / file).write_text((group.parent / file).read_text())
    try:
        yield groups
    finally:
        wait("the node's processes to end", lambda: all(map(_remove, groups)))


def _remove(group: Path) -> bool:
    with contextlib.suppress(OSError):
        for directory, _, _ in os.walk(group, topdown=False):
            os.rmdir(directory)
    return not group.exists()
