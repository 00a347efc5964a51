"""A CSI driver that serves one directory, or one block device, and records its calls."""
import functools
import re
import subprocess
from pathlib import Path

import grpc

from apidiff.client import Json

from . import rpc
from .journal import Journal


class Driver:
    def __init__(self, name: str, options: Json, home: Path, schemas: rpc.Schemas, journal: Journal) -> None:
        self.home = home
        self.schemas = schemas
        self.journal = journal
        self.mounted: set[Path] = set()
        (home / "data").mkdir(exist_ok=True)
        self.socket = Path(f"/var/lib/kubelet/plugins_registry/{name}.sock")
        plugin = {"type": "CSIPlugin", "name": name, "endpoint": str(self.socket)}
        capabilities = [{"rpc": {"type": kind}} for kind in options.get("can", [])]
        self.constants: dict[str, Json] = {
            "GetInfo": plugin | {"supported_versions": ["1.0.0"]},
            "NotifyRegistrationStatus": {},
            "NodeGetInfo": {"node_id": "id"} | options.get("info", {}),
            "NodeGetCapabilities": {"capabilities": capabilities},
        }
        self.listener = rpc.Listener(f"unix://{self.socket}", self._route)

    def _route(self, path: str) -> rpc.Handler:
        return grpc.unary_unary_rpc_method_handler(functools.partial(self._serve, path.rpartition("/")[2]))

    def _serve(self, method: str, data: bytes, context: rpc.Context) -> bytes:
        if method in self.constants:
            return rpc.encode(self.schemas.responses[method], self.constants[method])
        request = rpc.decode(self.schemas.requests[method], data)
        target = Path(request.get("target_path", ""))
        uid = re.search(r"[0-9a-f]{8}-[0-9a-f-]{27}", str(target))
        rpc.fail_if_asked(self.journal.add_call(method, "", uid[0] if uid else "volume", request), context)
        if method == "NodePublishVolume" and target not in self.mounted:
            is_block = "block" in request["volume_capability"]
            if is_block:
                target.touch()
            else:
                target.mkdir(exist_ok=True)
            options = "bind,ro" if request.get("readonly") else "bind"
            source = self.home / ("device" if is_block else "data")
            subprocess.run(["mount", "-o", options, source, target], check=True)
            self.mounted.add(target)
        if method == "NodeUnpublishVolume" and target in self.mounted:
            subprocess.run(["umount", target], check=True)
            self.mounted.remove(target)
            if target.is_dir():
                target.rmdir()
            else:
                target.unlink()
        return b""
