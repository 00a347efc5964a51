# Prepares the machine with the last address byte $1 for kubeadm. Its programs and images are in the working directory.
install kubeadm kubelet kube-proxy etcdctl /usr/local/bin
sysctl net.ipv4.ip_forward=1

# The kubelet insists on the kernel's log and on these settings, which a container can't change.
if systemd-detect-virt --quiet --container; then
    ln -s null /dev/kmsg
    for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1; do
        copy=$(mktemp)
        echo "${setting#*=}" > "$copy"
        mount --bind "$copy" "/proc/sys/${setting%=*}"
    done
fi

cat > /etc/containerd/config.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "images.test/pause:3.10.1"
restrict_oom_score_adj = true
disable_apparmor = true
cni.bin_dir = "/usr/lib/cni"
END
mkdir -p /etc/cni/net.d patches
cat > /etc/cni/net.d/10-bridge.conflist <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "bridge", "isDefaultGateway": true, "hairpinMode": true,
  "ipam": {"type": "host-local", "subnet": "10.244.$1.0/24"}}]}
END
for other in 11 12 13; do
    [ "$other" = "$1" ] || ip route add "10.244.$other.0/24" via "10.0.0.$other"
done
systemctl restart containerd
ctr --namespace k8s.io images import images.tar

cat > /etc/systemd/system/kubelet.service <<'END'
[Service]
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
ExecStart=/usr/local/bin/kubelet --config /var/lib/kubelet/config.yaml --kubeconfig /etc/kubernetes/kubelet.conf \
    --bootstrap-kubeconfig /etc/kubernetes/bootstrap-kubelet.conf $KUBELET_KUBEADM_ARGS
Restart=always
RestartSec=2
END
systemctl daemon-reload

# etcd 3.4 lacks the paths that kubeadm probes.
echo 'spec: {containers: [{name: etcd, livenessProbe: null, readinessProbe: null, startupProbe: null}]}' > patches/etcd+strategic.yaml
cat > kubeadm.yaml <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
patches: {directory: $PWD/patches}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v1.34.3
imageRepository: images.test
controlPlaneEndpoint: m1.test:6443
networking: {podSubnet: 10.244.0.0/16}
dns: {imageTag: v1.8.4}
etcd: {local: {imageTag: 3.4.16}}
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: cgroupfs
cgroupsPerQOS: false
enforceNodeAllocatable: [none]
failSwapOn: false
oomScoreAdj: 0
END
