"""One API server, reached through a kubeconfig over a connection that stays open."""
import base64
import dataclasses
import gzip
import http.client
import json
import os
import re
import ssl
import tempfile
import urllib.parse
from typing import Any, TypeAlias

import yaml

# A decoded document. Most are malformed on purpose, so no narrower type holds.
Json: TypeAlias = Any
Headers: TypeAlias = dict[str, str]

JSON = "application/json"
MERGE = "application/merge-patch+json"
STRATEGIC = "application/strategic-merge-patch+json"
JSON_PATCH = "application/json-patch+json"
APPLY = "application/apply-patch+yaml"
PROTOBUF = "application/vnd.kubernetes.protobuf"


@dataclasses.dataclass
class Request:
    method: str
    path: str
    body: Json = None  # bytes are sent as they are, everything else as JSON
    media_type: str = JSON
    headers: Headers = dataclasses.field(default_factory=dict)


@dataclasses.dataclass
class Response:
    code: int  # 0: the connection broke
    body: Json
    warnings: list[str] = dataclasses.field(default_factory=list)
    headers: Headers = dataclasses.field(default_factory=dict)

    @property
    def ok(self) -> bool:
        return 200 <= self.code < 300


class Server:
    def __init__(self, kubeconfig: str) -> None:
        with open(kubeconfig) as file:
            config = yaml.safe_load(file)
        context = _named(config, "context", config["current-context"])
        cluster = _named(config, "cluster", context["cluster"])
        user = _named(config, "user", context["user"])
        self.address = urllib.parse.urlparse(cluster["server"]).netloc
        self.tls = _tls_context(cluster, user, os.path.dirname(kubeconfig))
        self.headers = {"User-Agent": "apidiff", "Accept": "application/json"}
        if "token" in user:
            self.headers["Authorization"] = "Bearer " + user["token"]
        self.connection: http.client.HTTPSConnection | None = None

    def call(
        self,
        method: str,
        path: str,
        body: Json = None,
        media_type: str = JSON,
        headers: Headers | None = None,
    ) -> Response:
        return self.send(Request(method, path, body, media_type, headers or {}))

    def send(self, request: Request) -> Response:
        body = request.body
        headers = self.headers | request.headers
        if body is not None:
            headers["Content-Type"] = request.media_type
            body = body if isinstance(body, bytes) else json.dumps(body, separators=(",", ":")).encode()
        # The second attempt is for a connection that the server has closed since the last request.
        for _ in range(2):
            try:
                self.connection = self.connection or http.client.HTTPSConnection(
                    self.address, context=self.tls, timeout=70
                )
                self.connection.request(request.method, request.path, body, headers)
                return _decode(self.connection.getresponse())
            except (OSError, http.client.HTTPException) as error:
                self.connection = None
                failure = error
        return Response(0, {"message": repr(failure)})


def _named(config: Json, section: str, name: str) -> Json:
    return next(entry[section] for entry in config[section + "s"] if entry["name"] == name)


def _tls_context(cluster: Json, user: Json, base: str) -> ssl.SSLContext:
    with tempfile.TemporaryDirectory() as directory:

        def path(holder: dict[str, str], key: str) -> str | None:
            if key + "-data" not in holder:
                return holder.get(key) and os.path.join(base, holder[key])
            with open(os.path.join(directory, key), "wb") as file:
                file.write(base64.b64decode(holder[key + "-data"]))
                return file.name

        context = ssl.create_default_context(cafile=path(cluster, "certificate-authority"))
        if certificate := path(user, "client-certificate"):
            context.load_cert_chain(certificate, path(user, "client-key"))
        return context


def _decode(response: http.client.HTTPResponse) -> Response:
    body: Json = response.read()
    headers = {name.lower(): value for name, value in response.getheaders()}
    if body and headers.get("content-encoding") == "gzip":
        body = gzip.decompress(body)
    if body and "json" in headers.get("content-type", ""):
        try:
            body = json.loads(body)
        except json.JSONDecodeError:  # a watch
            body = [json.loads(line) for line in body.splitlines()]
    warnings = [re.sub(r"\\(.)", r"\1", text[7:-1]) for text in response.headers.get_all("Warning", [])]
    return Response(response.status, body, warnings, headers)
