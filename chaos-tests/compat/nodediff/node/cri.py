"""Stands between a node and its containerd, and records the calls that change something."""
import base64
import functools
from collections.abc import Iterator

import grpc

from apidiff.client import Json

from . import rpc
from .journal import Journal

CONTAINERD = "unix:///run/containerd/containerd.sock"
RECORDER = "unix:///run/recorder.sock"
RECORDED = ("Run", "Create", "Start", "Stop", "Remove", "Update", "Pull", "ExecSync", "Reopen")
# These last as long as a container likes.
OPEN_ENDED = ("StopContainer", "ExecSync")


class Runtime:
    def __init__(self, schemas: rpc.Schemas, journals: dict[str, Journal]) -> None:
        self.schemas = schemas
        self.journals = journals
        self.owners: dict[str, tuple[str, str, str]] = {}  # an id's namespace, pod and name
        self.unfinished: set[int] = set()  # the calls on which the runtime is working
        self.channel = grpc.insecure_channel(CONTAINERD, rpc.OPTIONS)
        self.listener = rpc.Listener(RECORDER, self._route)

    def call(self, method: str, request: Json) -> Json:
        """Calls containerd behind the node's back."""
        path = f"/runtime.v1.{'Image' if 'Image' in method else 'Runtime'}Service/{method}"
        data = rpc.encode(self.schemas.requests[method], request)
        response = self.channel.unary_unary(path)(data, timeout=120, wait_for_ready=True)
        return rpc.decode(self.schemas.responses[method], response)

    def newest(self, namespace: str, pod: str) -> dict[str, str]:
        """Returns the latest id of each container, and of `sandbox`."""
        owners = self.owners.copy().items()
        return {owner[2].split("#")[0]: key for key, owner in owners if owner[:2] == (namespace, pod)}

    def _route(self, path: str) -> rpc.Handler:
        if path.startswith("/runtime.v1.") and "/Stream" not in path and "Events" not in path:
            return grpc.unary_unary_rpc_method_handler(functools.partial(self._unary, path))
        return grpc.stream_stream_rpc_method_handler(functools.partial(self._stream, path))

    def _stream(self, path: str, requests: Iterator[bytes], context: rpc.Context) -> Iterator[bytes]:
        metadata = [entry for entry in context.invocation_metadata() if entry.key.startswith("containerd")]
        responses = self.channel.stream_stream(path)(requests, metadata=metadata)
        context.add_callback(responses.cancel)
        try:
            yield from responses
        except grpc.RpcError as error:
            context.abort(error.code(), error.details())

    def _unary(self, path: str, data: bytes, context: rpc.Context) -> bytes:
        method = path.rpartition("/")[2]
        call: Json = {}
        if method.startswith(RECORDED):
            request = rpc.decode(self.schemas.requests[method], data)
            for variable in request.get("config", {}).get("envs", []):
                variable["value"] = base64.b64decode(variable.get("value", "")).decode(errors="replace")
            namespace, pod, name = self._owner(method, request)
            if namespace in self.journals:
                call = self.journals[namespace].add_call(method, pod, name, request)
                rpc.fail_if_asked(call, context)
        if call and method not in OPEN_ENDED:
            self.unfinished.add(id(call))
        try:
            response: bytes = self.channel.unary_unary(path)(data, min(context.time_remaining(), 3600))
        except grpc.RpcError as error:
            call["error"] = error.code().name
            context.abort(error.code(), error.details())
        finally:
            self.unfinished.discard(id(call))
        if call and method in ("RunPodSandbox", "CreateContainer"):
            [created] = rpc.decode(self.schemas.responses[method], response).values()
            self.owners[created] = (namespace, pod, name)
            self.journals[namespace].names[created] = f"<{name}>"
        return response

    def _owner(self, method: str, request: Json) -> tuple[str, str, str]:
        sandbox = request.get("sandbox_config", request.get("config", {})).get("metadata")
        if not sandbox:
            return self.owners.get(request.get("container_id", request.get("pod_sandbox_id")), ("", "", ""))
        name = "image"
        if method != "PullImage":
            own = request["config"]["metadata"]
            name = f"{'sandbox' if method == 'RunPodSandbox' else own['name']}#{own.get('attempt', 0)}"
        return sandbox.get("namespace", ""), sandbox["name"], name
