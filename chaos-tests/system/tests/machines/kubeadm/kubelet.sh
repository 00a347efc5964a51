#!/bin/sh
# Stands in for a kubelet: runs etcd and an API server while their manifests are in $1/manifests.
# etcd is the real one. The API server only says that it is ready, and starts only if $1/with-api exists.
# Nothing is stopped while $1/paused exists.
cd "$1" || exit

# usage: keep NAME FUNCTION
keep() {
    while :; do
        until [ -e "manifests/$1.yaml" ]; do sleep 0.1; done
        "$2" &
        while [ -e "manifests/$1.yaml" ] || [ -e paused ]; do sleep 0.1; done
        kill $!
        wait $!
    done
}

run_etcd() {
    # shellcheck disable=SC2046
    exec etcd $(sed -n 's/^ *- --/--/p' manifests/etcd.yaml)
}

# Answers every HTTP/2 request with status 200 (RFC 9113, section 4.1; entry 8 of HPACK's static table).
API='
import socketserver, ssl
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("pki/apiserver.crt", "pki/apiserver.key")
tls.set_alpn_protocols(["h2"])
HEADERS, SETTINGS = 1, 4
def serve(connection, *_):
    with tls.wrap_socket(connection, server_side=True) as peer, peer.makefile("rb") as frames:
        frames.read(24)
        peer.sendall(bytes([0, 0, 0, SETTINGS, 0, 0, 0, 0, 0]))
        while head := frames.read(9):
            frames.read(int.from_bytes(head[:3], "big"))
            if head[3] == HEADERS:
                peer.sendall(bytes([0, 0, 1, HEADERS, 5]) + head[5:] + bytes([0x88]))
socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer(("", 6443), serve).serve_forever()
'

run_api() {
    until [ -e with-api ]; do sleep 0.1; done
    # Nothing serves the sample's shared endpoint, so the first control plane takes its place.
    sed -i s/api.example.com/10.77.0.1/ admin.conf
    exec python3 -c "$API"
}

keep etcd run_etcd &
keep kube-apiserver run_api
