#!/bin/sh
# Operates one machine of Trireme. `kubernetes.sh` has the same verbs.
set -eu
cd /etc/matrix
number=$(cat number)

case $1 in
install)
    cat >cluster.yaml <<END
apiVersion: trireme.io/v1
kind: Cluster
nodes:
  registry-mirror: ["_default=http://10.77.0.9:5000"]
  image-gc-high-threshold: 100
END
    if [ "$number" = 1 ]; then
        trireme init --config cluster.yaml --no-tokens --token "$(cat token)"
    else
        trireme join 10.77.0.1 --config cluster.yaml --server --token "$(cat token)"
    fi ;;
# The harness boots no further than basic.target.
boot) cd /etc/systemd/system/multi-user.target.wants; systemctl start --no-block trireme* ;;
agent) systemctl "$2" --no-block trireme-agent ;;
server) systemctl "$2" --no-block trireme-server ;;
upgrade)
    # The same program with another digest.
    cp /usr/local/bin/trireme next
    echo >>next
    trireme upgrade --binary next
    cmp next /usr/local/bin/trireme
    rm next ;;
configure)
    [ "$number" = 1 ] || exit 0
    echo '  max-pods: 120' >>cluster.yaml
    trireme apply -f cluster.yaml ;;
*) exit 2 ;;
esac
