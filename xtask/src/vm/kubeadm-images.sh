# Packs the programs in the directory $1 as the images that kubeadm asks for, in images.tar. They share one layer.
mkdir -p layer/bin layer/tmp
cp "$1/etcd" "$1/coredns" "$1/kube-apiserver" "$1/kube-controller-manager" "$1/kube-scheduler" layer/bin
for program in /usr/bin/sleep /usr/bin/getent; do
    cp "$program" layer/bin
    cp --parents $(ldd "$program" | grep -o '/[^ ]*') layer
done
tar --create --remove-files --file layer.tar --directory layer .
digest=$(sha256sum layer.tar | cut -d ' ' -f 1)

# Writes the configuration $1 with the entry point $2, and prints its entry in the manifest with the names $3.
image() {
    printf '{"architecture":"%s","os":"linux","config":{"Env":["PATH=/bin"],"Entrypoint":[%s]},' "$(dpkg --print-architecture)" "$2" > "$1"
    printf '"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' "$digest" >> "$1"
    printf '{"Config":"%s","Layers":["layer.tar"],"RepoTags":[%s]}' "$1" "$3"
}
names='"images.test/pause:3.10.1","images.test/etcd:3.4.16"'
for component in apiserver controller-manager scheduler; do
    names="$names,\"images.test/kube-$component:v1.34.3\""
done
echo "[$(image all.json '"sleep","infinity"' "$names"),$(image dns.json '"coredns"' '"images.test/coredns:v1.8.4"')]" > manifest.json
tar --create --remove-files --file images.partial manifest.json all.json dns.json layer.tar
mv images.partial images.tar
