#!/bin/sh
# usage: sandbox.sh 'DIRECTORY:...' COMMAND...
#
# Runs COMMAND, as root, in its own network, mount and PID namespaces. No packet leaves them, and no process outlives COMMAND.
# It has a copy of /etc, and an empty home, /run, /opt, /var/lib and /var/log. The DIRECTORYs stay visible even there.
set -eu

if [ $$ != 1 ] || [ -z "${OUTER_PID:-}" ]; then
    SCRATCH=$(mktemp --directory /var/tmp/trireme-tests.XXXXXX)
    trap 'rm -rf --one-file-system "$SCRATCH"' EXIT
    trap 'exit 130' HUP INT TERM
    SCRATCH=$SCRATCH OUTER_PID=$$ unshare --net --mount --uts --ipc --pid --mount-proc --kill-child sh "$0" "$@"
    exit
fi

umask 022
# Tests name their cgroups after their PID, so runs shouldn't start with the same one.
[ ! -e /proc/sys/kernel/ns_last_pid ] || echo "$OUTER_PID" > /proc/sys/kernel/ns_last_pid

# Nodes take their address from the default route. This one ends at a bridge without ports.
ip link set lo up
ip link add eth0 type bridge
ip address add 192.0.2.2/24 dev eth0
ip link set eth0 up
ip route add default via 192.0.2.1

cp --archive /etc "$SCRATCH/etc"
(cd "$SCRATCH/etc" && rm -rf cdi cni kubernetes trireme resolv.conf)
# Nothing listens there, so a lookup fails at once.
echo nameserver 192.0.2.2 > "$SCRATCH/etc/resolv.conf"
mkdir -p "$SCRATCH/home" "$SCRATCH/run" "$SCRATCH/opt" "$SCRATCH/var/lib" "$SCRATCH/var/log"
mount -t tmpfs -o mode=755 tmpfs "$SCRATCH/run"
mkdir -m 1777 "$SCRATCH/run/lock"
echo "$1" | tr : '\n' | while read -r directory; do
    case $directory in /run/* | /opt/* | /var/lib/*)
        mkdir -p "$SCRATCH$directory"
        mount --rbind "$directory" "$SCRATCH$directory"
    esac
done
for directory in /etc /run /opt /var/lib /var/log; do
    mount --no-mtab --rbind "$SCRATCH$directory" $directory
done
# The first `ip netns add` makes this mount. Tests that copy the mounts shouldn't race with it.
mkdir /run/netns
mount --bind --make-shared /run/netns /run/netns

export HOME="$SCRATCH/home"
unset SCRATCH OUTER_PID
shift
# Without `exec`, this shell stays to reap orphans.
"$@"
exit
