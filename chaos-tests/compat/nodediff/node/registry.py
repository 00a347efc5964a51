"""A registry that makes up an image of busybox for each name."""
import base64
import functools
import hashlib
import io
import json
import platform
import subprocess
import tarfile
from pathlib import Path

from apidiff.client import Headers, Json

ADDRESS = "localhost:5000"
IMAGE = ADDRESS + "/app:1"
PAUSE = ADDRESS + "/pause:1"
MEDIA = "application/vnd.oci.image."
# The last part of a repository's name selects its settings.
SETTINGS: dict[str, Json] = {
    "pause": {"Cmd": ["sleep", "99999"], "User": "65535:65535"},
    "numeric-user": {"User": "1000"},
    "named-user": {"User": "app"},
}
FILES = {
    "bin/idle": "#!/bin/sh\ntrap 'exit 0' TERM USR2; trap 'exit 3' USR1; sleep 99999 & wait\n",
    # If an evicted pod exits with 0, it is a race whether the kubelet reports it as failed.
    "bin/victim": "#!/bin/sh\ntrap 'exit 1' TERM; sleep 99999 & wait\n",
    "bin/serve": "#!/bin/sh\necho fine >/tmp/ok; httpd -p 8080 -h /tmp; exec idle\n",
    "etc/passwd": "root:x:0:0::/:/bin/sh\napp:x:1000:1000::/:/bin/sh\n",
    "etc/group": "root:x:0:\napp:x:1000:\nextra:x:1001:app\n",
}


class Registry:
    def __init__(self) -> None:
        self.blobs: dict[str, bytes] = {}

    def get(self, path: str, authorization: str) -> tuple[int, Headers, bytes]:
        repository, kind, reference = path.split("?")[0].rsplit("/", 2)
        variant = repository.rpartition("/")[2]
        if variant == "missing":
            return 404, {}, b""
        if variant == "private" and authorization != "Basic " + base64.b64encode(b"user:right").decode():
            return 401, {"WWW-Authenticate": 'Basic realm="test"'}, b""
        if kind == "blobs":
            return 200, {}, self.blobs[reference]
        layer = self._add("layer.v1.tar", _layer())
        settings = {"Cmd": ["idle"], "Env": ["PATH=/bin"], "Labels": {"name": repository}}
        config = {
            "os": "linux",
            "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
            "config": settings | SETTINGS.get(variant, {}),
            "rootfs": {"type": "layers", "diff_ids": [layer["digest"]]},
        }
        parts = {"config": self._add("config.v1+json", json.dumps(config).encode()), "layers": [layer]}
        body = json.dumps({"schemaVersion": 2} | parts).encode()
        manifest = self._add("manifest.v1+json", body)
        return 200, {"Content-Type": manifest["mediaType"], "Docker-Content-Digest": manifest["digest"]}, body

    def _add(self, kind: str, data: bytes) -> Json:
        digest = "sha256:" + hashlib.sha256(data).hexdigest()
        self.blobs[digest] = data
        return {"mediaType": MEDIA + kind, "digest": digest, "size": len(data)}


@functools.cache
def _layer() -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:

        def add(name: str, kind: bytes, data: bytes = b"", link: str = "") -> None:
            entry = tarfile.TarInfo(name)
            entry.type, entry.size, entry.linkname = kind, len(data), link
            entry.mode = 0o1777 if name == "tmp" else 0o755
            archive.addfile(entry, io.BytesIO(data))

        for name in ["bin", "etc", "mnt", "tmp"]:
            add(name, tarfile.DIRTYPE)
        add("bin/busybox", tarfile.REGTYPE, Path("/bin/busybox").read_bytes())
        for name in subprocess.check_output(["/bin/busybox", "--list"], text=True).split():
            if name != "busybox":
                add("bin/" + name, tarfile.SYMTYPE, link="busybox")
        for name, text in FILES.items():
            add(name, tarfile.REGTYPE, text.encode())
    return buffer.getvalue()
