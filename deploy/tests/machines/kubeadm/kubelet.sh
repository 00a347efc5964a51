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

run_api() {
    until [ -e with-api ]; do sleep 0.1; done
    printf 'HTTP/1.0 200 OK\r\nContent-Length: 2\r\n\r\nok' > 'readyz?exclude=stored-objects'
    exec openssl s_server -quiet -HTTP -accept 6443 -cert pki/apiserver.crt -key pki/apiserver.key
}

keep etcd run_etcd &
keep kube-apiserver run_api
