#!/bin/sh
# Runs a command on a machine of its own: new namespaces, a cgroup tree, a disk, and a link to the cluster's bridge.
# The caller sets NODE, ADDRESS, GATEWAY, DISK and CGROUPS. Everything ends with the command.
set -eu
case ${STAGE-} in
'')
    exec 9</proc/self/ns/net
    STAGE=join exec unshare --net --uts --ipc --pid --mount-proc --kill-child sh "$0" "$@" ;;
join)
    for group in $CGROUPS; do echo 0 >"$group/cgroup.procs"; done
    STAGE=inside exec unshare --cgroup sh "$0" "$@" ;;
esac
[ $$ = 1 ]

echo "$NODE" >/proc/sys/kernel/hostname
ip link add eth0 type veth peer name "$NODE" netns /proc/self/fd/9
nsenter --net=/proc/self/fd/9 ip link set "$NODE" master cluster up
exec 9<&-
ip link set lo up
ip link set eth0 up
ip address add "$ADDRESS/24" dev eth0
ip route add default via "$GATEWAY"

mount -n -t tmpfs -o mode=755 none /run
cgroup_type=$(stat -f -c %T /sys/fs/cgroup)
umount --lazy /sys
mount -t sysfs none /sys
if [ "$cgroup_type" != cgroup2fs ]; then
    mount -t tmpfs none /sys/fs/cgroup
    # Without any one hierarchy, containerd has no statistics.
    for names in $(cut -d: -f2 /proc/self/cgroup); do
        mount --mkdir -t cgroup -o "$names" none "/sys/fs/cgroup/${names#name=}"
        case $names in *,*) for name in $(echo "$names" | tr , ' '); do ln -s "$names" "/sys/fs/cgroup/$name"; done ;; esac
    done
else
    mount -t cgroup2 none /sys/fs/cgroup
    mkdir /sys/fs/cgroup/init
    echo 0 >/sys/fs/cgroup/init/cgroup.procs
    sed 's/[^ ]*/+&/g' /sys/fs/cgroup/cgroup.controllers >/sys/fs/cgroup/cgroup.subtree_control
fi

umask 022
for path in /etc /opt; do
    mkdir -p "/run/upper$path" "/run/work$path"
    mount -t overlay -o "lowerdir=$path,upperdir=/run/upper$path,workdir=/run/work$path" none $path
done
mount --mkdir -t tmpfs none /etc/cni/net.d
mount --mkdir -t tmpfs none /etc/trireme
rm -f /etc/resolv.conf /etc/hosts
printf 'nameserver %s\nsearch node.test\noptions timeout:1\n' "$GATEWAY" >/etc/resolv.conf
echo '127.0.0.1 localhost' >/etc/hosts

mkfs.ext4 -q -m 0 -O ^has_journal -N 32768 "$DISK" 2G >/dev/null
mount -o loop,nobarrier,noinit_itable "$DISK" /var/lib
rm "$DISK"
mkdir /var/lib/log /var/lib/manifests
mount --bind /var/lib/log /var/log

# The kubelet would change these settings for the whole host.
for setting in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
    copy=/run/${setting##*/}
    echo 0 >"$copy"
    mount --bind "$copy" "/proc/sys/$setting"
done
mount --make-rshared /

# This shell stays as process 1, and reaps orphans.
"$@"
exit
