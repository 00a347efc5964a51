#!/bin/sh
# usage: enclosed.sh BINARY DRIVER
# Tests a cluster in a user namespace (the driver `none`, not as root) or in a container: the README's first five
# minutes, a chaos run, a restart, and the deletion. It has its own kubeconfig and state.
set -eu
binary=$1 driver=$2
work=$(mktemp -d)
cd "$work"
mkdir bin
ln -s "$binary" bin/trireme
export PATH="$work/bin:$PATH" KUBECONFIG="$work/config" XDG_STATE_HOME="$work/state" TRIREME_PROFILE="enc-$$"
trap 'code=$?; [ $code = 0 ] || trireme logs --tail 20 || true; trireme delete; rm -r "$work"; exit $code' EXIT

# Runs a command that must exit with $1 and print $2.
expect() {
    wanted=$1 text=$2 code=0
    shift 2
    echo "\$ $*"
    "$@" >said 2>&1 || code=$?
    cat said
    [ "$code" = "$wanted" ] && grep -q -- "$text" said && return
    echo "expected the exit code $wanted and '$text', but it exited with $code" >&2
    exit 1
}

if [ "$driver" = none ]; then
    expect 1 'need root' trireme up --topology single --store-disk 256Mi
    [ ! -e "state/trireme/enclosures/$TRIREME_PROFILE" ]
fi
expect 0 'is ready' trireme up --driver "$driver" --nodes 2
expect 0 created kubectl create deployment hw --image=trireme/hello:1 --port=80 --replicas=2
expect 0 'rolled out' kubectl rollout status deployment/hw --timeout=120s
expect 0 exposed kubectl expose deployment hw --type=NodePort
url=$(trireme service hw --url)
expect 0 'version 1' curl -sS --noproxy '*' "$url"
expect 0 updated kubectl set image deployment/hw hello=trireme/hello:2
expect 0 'rolled out' trireme kubectl rollout status deployment/hw --timeout=120s
expect 0 Hello kubectl exec deployment/hw -- sh -c 'get http://hw/'
expect 0 "$TRIREME_PROFILE-2" trireme ssh 2 -- uname -n
expect 0 healthy trireme profile list
expect 0 'https://127.0.0.1:.*#token=' trireme dashboard --url

cat >scenario.yaml <<END
rest: 1s
faults:
- {fault: cut, target: 'machine:2', for: 2s}
- {fault: delay, target: 'machine:1', for: 2s}
END
expect 0 'reports:' trireme chaos run --scenario scenario.yaml --max-outage 30s \
    --probe "$url" --check 'test -e scenario.yaml && kubectl get deployment hw'
[ -s chaos-report/junit.xml ]

expect 0 'removing the network' trireme stop
expect 3 Stopped trireme status
expect 1 'is stopped' trireme service hw --url
expect 0 'is ready' trireme start
expect 0 'version 2' curl -sS --noproxy '*' "$(trireme service hw --url --wait 120)"
expect 0 'is deleted' trireme delete
[ ! -e "state/trireme/enclosures/$TRIREME_PROFILE" ]
trap - EXIT
rm -r "$work"
