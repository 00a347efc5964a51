"""The outside of a cluster: nodediff's registry, and a resolver with one address for all names."""
import http.server
import socket
import socketserver
import struct
import threading

from nodediff.node.registry import Registry

ADDRESS = "10.77.0.9"
TTL = 5
registry = Registry()


class Images(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        code, headers, body = registry.get(self.path, "")
        self.send_response(code)
        for name, value in (headers | {"Content-Length": str(len(body))}).items():
            self.send_header(name, value)
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(body)

    do_HEAD = do_GET


class Names(socketserver.DatagramRequestHandler):
    def handle(self) -> None:
        query = self.rfile.read()
        question = query[12 : query.index(0, 12) + 5]
        wants_address = question.endswith(b"\0\1\0\1")
        self.wfile.write(query[:2] + struct.pack("!5H", 0x8180, 1, wants_address, 0, 0) + question)
        if wants_address:
            self.wfile.write(struct.pack("!3HIH", 0xC00C, 1, 1, TTL, 4) + socket.inet_aton(ADDRESS))


threading.Thread(target=socketserver.UDPServer((ADDRESS, 53), Names).serve_forever).start()
socketserver.ThreadingTCPServer((ADDRESS, 5000), Images).serve_forever()
