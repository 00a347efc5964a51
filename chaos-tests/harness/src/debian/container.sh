# Boots a disk as a system container. This script is process 1 of new PID, mount, UTS and IPC namespaces.
# Its arguments are the host name, the disk, and then the mount point and the container's cgroup of each hierarchy.
hostname "$1"
mkdir -p root
mount -o loop,discard "$2" root
shift 2
cd root
# The container has no use for Debian's kernel, and must not load its modules.
rm -rf boot/* usr/lib/modules

# The host's disks, clocks and kernel log stay out of reach.
mount -t tmpfs -o mode=755 tmpfs dev
for device in null zero full random urandom tty; do cp -a "/dev/$device" dev/; done
mkdir dev/pts
mount -t devpts -o newinstance,ptmxmode=666,mode=620,gid=5 devpts dev/pts
ln -s pts/ptmx dev/ptmx

# Of the kernel's settings, only those of the container's own namespaces can be changed.
mount -t proc proc proc
mount --bind -o ro proc/sys proc/sys
for own in net kernel/hostname; do
    mount --bind "proc/sys/$own" "proc/sys/$own"
    mount -o remount,bind,rw "proc/sys/$own"
done
# systemd doesn't start udev if /sys is read-only.
mount -t sysfs -o ro sysfs sys
for unit in apparmor.service systemd-binfmt.service proc-sys-fs-binfmt_misc.automount sys-kernel-config.mount \
    sys-kernel-debug.mount sys-kernel-tracing.mount sys-fs-fuse-connections.mount; do
    ln -sf /dev/null "etc/systemd/system/$unit"
done

# Each hierarchy shows only the container's cgroup. With cgroup v2, the one hierarchy covers the tmpfs.
mount -t tmpfs -o mode=755 tmpfs sys/fs/cgroup
find /sys/fs/cgroup -maxdepth 1 -type l -exec cp -P {} sys/fs/cgroup/ ';'
while [ $# -gt 0 ]; do
    # A new cpuset of cgroup v1 has no processors, and accepts no process.
    if [ "$1" = /sys/fs/cgroup/cpuset ]; then
        for file in cpuset.cpus cpuset.mems; do cat "$2/../$file" > "$2/$file"; done
    fi
    echo 0 > "$2/cgroup.procs"
    mkdir -p ".$1"
    mount --bind "$2" ".$1"
    shift 2
done

# Since version 256, systemd runs on cgroup v1 only if its command line insists.
legacy=
[ -e /sys/fs/cgroup/cgroup.controllers ] || legacy=SYSTEMD_CGROUP_ENABLE_LEGACY_FORCE=1

pivot_root . mnt
umount --lazy /mnt
# systemd does this on a real machine, but not in a container.
mount --make-rshared /
dropped=-sys_time,-wake_alarm,-sys_module,-sys_boot,-sys_rawio,-syslog,-mac_admin,-mac_override,-audit_control,-audit_read
exec unshare --cgroup setpriv --bounding-set "$dropped" env -i container=other /lib/systemd/systemd $legacy
