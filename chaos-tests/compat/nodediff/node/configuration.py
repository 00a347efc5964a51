"""The files and command lines of a node's programs."""
import json
import os
from pathlib import Path

from apidiff.client import Json

from ..job import SERVER, Job
from . import cri, registry

MANIFESTS = Path("/var/lib/manifests")
CONTAINERD = f"""version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{registry.PAUSE}"
restrict_oom_score_adj = true
disable_apparmor = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/usr/lib/cni"
"""


def containerd(job: Job) -> list[str]:
    ipam = {"type": "host-local", "subnet": f"10.244.{job.number}.0/24", "routes": [{"dst": "0.0.0.0/0"}]}
    bridge = {"type": "bridge", "isGateway": True, "hairpinMode": True, "ipam": ipam}
    _write("/etc/cni/net.d/10-pods.conflist", {"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]})
    Path("/run/containerd.toml").write_text(CONTAINERD)
    # The kubelet's results were recorded on the machine's runtime.
    path = "PATH=/usr/sbin:/usr/bin:/sbin:/bin"
    return ["env", path, "containerd", "--config=/run/containerd.toml", "--log-level=warn"]


def agent(job: Job) -> list[str]:
    flags = [f"--name={job.node}", f"--address={job.address}", f"--server={SERVER}:6443", "--cni=none"]
    flags += [f"--ca={job.pki}/ca.crt", f"--token-file={job.pki}/token"]
    return [job.binary, "agent", "--config", _write("/run/settings.json", _settings(job)), *flags]


def kubelet(job: Job, program: str) -> list[str]:
    settings = _settings(job) | {
        "failCgroupV1": False,
        "failSwapOn": False,
        "serverTLSBootstrap": True,
        "authentication": {"x509": {"clientCAFile": f"{job.pki}/ca.crt"}},
        "volumePluginDir": "/run/volume-plugins",
        "oomScoreAdj": int(Path("/proc/self/oom_score_adj").read_text()),
    }
    if job.scenarios:
        # The kubelet then does the same, but sooner.
        settings |= {"syncFrequency": "5s", "volumeStatsAggPeriod": "10s", "registryPullQPS": 0}
    bootstrap = {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
        "users": [{"name": "u", "user": {"token": (job.pki / "token").read_text()}}],
    }
    cluster = {"server": f"https://{SERVER}:6443", "certificate-authority": f"{job.pki}/ca.crt"}
    bootstrap["clusters"] = [{"name": "c", "cluster": cluster}]
    flags = ["--bootstrap-kubeconfig", _write("/run/bootstrap.json", bootstrap), f"--node-ip={job.address}"]
    return [program, "--config", _write("/run/settings.json", settings), "--kubeconfig=/run/node", *flags]


def kube_proxy(job: Job, program: str) -> list[str]:
    # The size of the conntrack table is the host's.
    flags = ["--proxy-mode=nftables", "--conntrack-max-per-core=0", "--cluster-cidr=10.244.0.0/16"]
    return [program, f"--kubeconfig={job.pki}/admin.conf", f"--master=https://{SERVER}:6443", *flags]


def _settings(job: Job) -> Json:
    """Both sides get these. The reservation leaves pods the same room on every machine."""
    own = dict(job.settings)
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") - (own.pop("memoryMiB", 2048) << 20)
    return {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "containerRuntimeEndpoint": cri.RECORDER if job.scenarios else cri.CONTAINERD,
        "clusterDNS": ["10.96.0.10"],
        "clusterDomain": "cluster.local",
        "staticPodPath": str(MANIFESTS),
        "systemReserved": {"cpu": f"{(os.cpu_count() or 2) * 1000 - 1900}m", "memory": str(memory)},
        "evictionHard": {"memory.available": "100Mi", "nodefs.available": "100Mi"},
    } | own


def _write(path: str, document: Json) -> str:
    Path(path).write_text(json.dumps(document))
    return path
