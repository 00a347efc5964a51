"""Reads the mounts, files, owners and cgroups of pods."""
import contextlib
import glob
import os
import stat
from pathlib import Path

from apidiff.client import Json

KUBELET = "/var/lib/kubelet"
TASKS = Path("/run/containerd/io.containerd.runtime.v2.task/k8s.io")
CGROUP_FILES = {
    "cpu": ["cpu.shares", "cpu.cfs_quota_us", "cpu.cfs_period_us"],
    "memory": ["memory.limit_in_bytes"],
    "pids": ["pids.max"],
    "": ["cpu.weight", "cpu.max", "memory.max", "pids.max"],
}


def pid(container: str) -> str | None:
    with contextlib.suppress(OSError):
        return (TASKS / container / "init.pid").read_text()
    return None


def inside(process: str) -> Json:
    """Returns what a container sees. Scenarios mount their volumes below /mnt."""
    with contextlib.suppress(OSError):
        status = Path(f"/proc/{process}/status").read_text().splitlines()
        fields = {name: " ".join(rest.split()) for name, _, rest in (line.partition(":") for line in status)}
        paths = ["/mnt", "/etc/hosts", "/etc/resolv.conf", "/dev/termination-log", "/var/run/secrets"]
        return {
            "process": {name: fields[name] for name in ["Uid", "Gid", "Groups", "NoNewPrivs"]},
            "mounts": mounts(paths, process),
            "files": files(paths, f"/proc/{process}/root"),
        }
    return {}


def mounts(parts: list[str], process: str = "self") -> dict[str, str]:
    found: dict[str, str] = {}
    for line in Path(f"/proc/{process}/mountinfo").read_text().splitlines():
        if any(part in line.split(" ", 5)[4] for part in parts):
            (_, _, _, _, point, options, *tags), (kind, *_, more) = map(str.split, line.split(" - "))
            words = [kind, options, *(tag.split(":")[0] for tag in tags)]
            words += [option for option in more.split(",") if option.startswith(("size", "noswap"))]
            found[point] = " ".join(words) + (" over " + found[point] if point in found else "")
    return found


def files(paths: list[str], root: str = "") -> dict[str, str]:
    found = {}
    for path in paths:
        with contextlib.suppress(OSError):
            status = os.lstat(root + path)
            found[path] = f"{stat.filemode(status.st_mode)} {status.st_uid}:{status.st_gid}"
            if stat.S_ISLNK(status.st_mode):
                found[path] += " " + os.readlink(root + path)
            elif stat.S_ISDIR(status.st_mode):
                found |= files([f"{path}/{name}" for name in sorted(os.listdir(root + path))], root)
            elif stat.S_ISREG(status.st_mode) and 0 < status.st_size < 4096 and ".log" not in path:
                found[path] += " " + Path(root + path).read_text(errors="backslashreplace")
    return found


def cgroups(uid: str, containers: list[str]) -> dict[str, str]:
    found = {}
    for hierarchy, names in CGROUP_FILES.items():
        for root in glob.glob(f"/sys/fs/cgroup/{hierarchy}/trireme-*") or [f"/sys/fs/cgroup/{hierarchy}"]:
            for quality in ["", "burstable/", "besteffort/"]:
                pod = f"kubepods/{quality}pod{uid}"
                for file in [os.path.join(pod, group, name) for group in ["", *containers] for name in names]:
                    with contextlib.suppress(OSError), open(f"{root}/{file}") as value:
                        found[file] = value.read().strip()
    return found
