"""gRPC with messages as JSON."""
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, TypeAlias

import grpc
from google.protobuf import descriptor_pb2, json_format, message_factory

from apidiff.client import Json

# The library has no types.
Context: TypeAlias = Any
Handler: TypeAlias = Any
OPTIONS = [("grpc.max_receive_message_length", -1), ("grpc.http2.max_ping_strikes", 0)]


class Schemas:
    def __init__(self, descriptors: Path) -> None:
        files = descriptor_pb2.FileDescriptorSet.FromString(descriptors.read_bytes()).file
        messages = message_factory.GetMessages(list(files))
        methods = [method for file in files for service in file.service for method in service.method]
        self.requests = {method.name: messages[method.input_type[1:]] for method in methods}
        self.responses = {method.name: messages[method.output_type[1:]] for method in methods}


def decode(schema: Any, data: bytes) -> Json:
    return json_format.MessageToDict(schema.FromString(data), preserving_proto_field_name=True)


def encode(schema: Any, message: Json) -> bytes:
    return bytes(json_format.ParseDict(message, schema()).SerializeToString())


def fail_if_asked(call: Json, context: Context) -> None:
    if "error" in call:
        context.abort(grpc.StatusCode[call["error"]], "injected fault")


class Listener:
    def __init__(self, address: str, route: Callable[[str], Handler]) -> None:
        self.route = route
        self.server = grpc.server(ThreadPoolExecutor(200), [self], options=OPTIONS)
        self.server.add_insecure_port(address)
        self.server.start()

    def service(self, details: Any) -> Handler:
        return self.route(details.method)
