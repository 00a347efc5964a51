"""Serves the registry, and the targets of probes and hooks."""
import contextlib
import http.server
import socket
import threading
import time

import grpc

from apidiff.client import Headers

from . import rpc
from .journal import Journal
from .registry import Registry


def serve_http(journals: dict[str, Journal]) -> None:
    """`/NAMESPACE/CODE` responds with that code, and a 3xx redirects to what follows it in the path."""
    registry = Registry()

    class Handler(http.server.BaseHTTPRequestHandler):
        def handle(self) -> None:
            with contextlib.suppress(ConnectionError):
                if self.request.recv(1, socket.MSG_PEEK) == b"\x16":  # a TLS handshake
                    self.request.recv(65536)
                    self.request.sendall(b"HTTP/1.0 400 Bad Request\r\n\r\n")
                else:
                    super().handle()

        def do_GET(self) -> None:
            if self.path.startswith("/v2/"):
                return self.respond(*registry.get(self.path, self.headers.get("Authorization", "")))
            _, namespace, code, *rest = self.path.split("?")[0].split("/")
            headers = {name.lower(): self.headers.get_all(name) for name in self.headers}
            journals[namespace].add_call("GET", "", self.path, headers)
            if rest == ["slow"]:
                time.sleep(3)
            origin = "http://localhost:5000" if "elsewhere" in rest else ""
            location = {"Location": "/".join([origin, namespace, *(rest or [code])])}
            self.respond(int(code), location if code.startswith("3") else {}, b"the body")

        do_HEAD = do_GET

        def respond(self, code: int, headers: Headers, body: bytes) -> None:
            self.send_response_only(code)
            for name, value in (headers | {"Content-Length": str(len(body))}).items():
                self.send_header(name, value)
            self.end_headers()
            if self.command == "GET":
                self.wfile.write(body)

    class Server(http.server.ThreadingHTTPServer):
        request_queue_size = 128

    threading.Thread(target=Server(("", 5000), Handler).serve_forever, args=[60], daemon=True).start()


def serve_health() -> rpc.Listener:
    """gRPC's health protocol: the service `down` is NOT_SERVING, and all others are SERVING."""

    def check(request: bytes, _: rpc.Context) -> bytes:
        return b"\x08\x02" if request.endswith(b"down") else b"\x08\x01"

    return rpc.Listener("0.0.0.0:5001", lambda _: grpc.unary_unary_rpc_method_handler(check))
