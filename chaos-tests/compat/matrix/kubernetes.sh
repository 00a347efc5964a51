#!/bin/sh
# Operates one machine of stock Kubernetes, with upstream's timers. `trireme.sh` has the same verbs.
set -eu
cd /etc/matrix
number=$(cat number)
address=10.77.0.$number
servers='etcd kube-apiserver kube-controller-manager kube-scheduler'
kubeconfig=--kubeconfig=/etc/trireme/admin.conf

unit() {
    cat >"/etc/systemd/system/$1.service" <<END
[Unit]
StartLimitIntervalSec=0
[Service]
ExecStart=/usr/bin/env $*
Restart=always
RestartSec=1
TimeoutStopSec=30
KillMode=process
Delegate=yes
END
}

install_servers() {
    peers=1=http://10.77.0.1:2380,2=http://10.77.0.2:2380,3=http://10.77.0.3:2380
    unit etcd --name="$number" --data-dir=/var/lib/etcd --initial-cluster=$peers \
        --listen-peer-urls="http://$address:2380" --initial-advertise-peer-urls="http://$address:2380" --pre-vote
    echo matrix,admin,admin,system:masters >tokens
    unit kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address="$address" \
        --tls-cert-file="$PWD/tls.crt" --tls-private-key-file="$PWD/tls.key" --token-auth-file="$PWD/tokens" \
        --service-account-key-file="$PWD/tls.key" --service-account-signing-key-file="$PWD/tls.key" \
        --service-account-issuer=https://kubernetes.default.svc --service-cluster-ip-range=10.96.0.0/16 \
        --shutdown-watch-termination-grace-period=2s
    unit kube-controller-manager $kubeconfig --secure-port=0 --root-ca-file="$PWD/tls.crt"
    unit kube-scheduler $kubeconfig --secure-port=0
    # As with kubeadm, the programs of a server use its own API server.
    mkdir -p /etc/trireme
    cat >/etc/trireme/admin.conf <<END
apiVersion: v1
kind: Config
current-context: c
contexts: [{name: c, context: {cluster: c, user: u}}]
clusters: [{name: c, cluster: {server: "https://$address:6443", certificate-authority: $PWD/tls.crt}}]
users: [{name: u, user: {token: matrix}}]
END
}

install_node() {
    cat >containerd.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "registry.test/pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
cni.bin_dir = "/usr/lib/cni"
registry.mirrors."registry.test".endpoint = ["http://10.77.0.9:5000"]
END
    rm /etc/systemd/system/containerd.service
    unit containerd --config="$PWD/containerd.toml" --log-level=warn
    mkdir -p /etc/cni/net.d
    cat >/etc/cni/net.d/10-pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "isDefaultGateway": true, "hairpinMode": true,
  "ipam": {"type": "host-local", "subnet": "10.244.$number.0/24"}}]}
END
    cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
clusterDNS: [10.96.0.10]
clusterDomain: cluster.local
failCgroupV1: false
failSwapOn: false
evictionHard: {nodefs.available: 100Mi}
imageGCHighThresholdPercent: 100
oomScoreAdj: $(cat /proc/self/oom_score_adj)
END
    unit kubelet $kubeconfig --config="$PWD/kubelet.yaml" --node-ip="$address"
    # The size of the conntrack table is the host's.
    unit kube-proxy $kubeconfig --proxy-mode=nftables --conntrack-max-per-core=0 --cluster-cidr=10.244.0.0/16
}

boot() {
    # The kubelet would change these settings for the whole host.
    for setting in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
        echo 0 >"/run/${setting##*/}"
        mount --bind "/run/${setting##*/}" "/proc/sys/$setting"
    done
    echo 1 >/proc/sys/net/ipv4/ip_forward
    echo 1 >/proc/sys/net/bridge/bridge-nf-call-iptables
    for peer in 1 2 3; do
        [ $peer = "$number" ] || ip route add 10.244.$peer.0/24 via 10.77.0.$peer
    done
    nft 'add table outside; add chain outside out { type nat hook postrouting priority 100; }
        add rule outside out ip daddr 10.77.0.9 masquerade'
    systemctl start $servers containerd kubelet kube-proxy
}

case $1 in
install) install_servers; install_node; systemctl daemon-reload; boot ;;
boot) boot ;;
agent) systemctl "$2" --no-block kubelet ;;
server) systemctl "$2" --no-block $servers ;;
upgrade)
    for unit in $servers kubelet kube-proxy; do
        systemctl restart "$unit"
        timeout 180 sh -c "until kubectl $kubeconfig get --raw /readyz; do sleep 1; done"
    done ;;
configure) echo 'maxPods: 120' >>kubelet.yaml; systemctl restart kubelet ;;
*) exit 2 ;;
esac
