#!/bin/sh
# Installs Trireme @VERSION@.
#
#   sh install.sh [FROM]
#
# FROM is a folder or an https:// address that has @FILE@; unless given, it is the folder of this script.
# The archive must have the checksum below, wherever it comes from. PREFIX says where to install: /usr/local by default.
set -eu

file=@FILE@
sha256=@SHA256@
prefix=${PREFIX:-/usr/local}
from=${1:-$(dirname "$0")}

fail() {
    echo "install.sh: $*" >&2
    exit 1
}

machine=$(uname -m)
[ "$machine" = @MACHINE@ ] || fail "$file is for @MACHINE@, but this machine is $machine"
for program in gzip mktemp sha256sum tar; do
    command -v "$program" > /dev/null || fail "$program is not installed"
done
mkdir -p "$prefix" 2> /dev/null && [ -w "$prefix" ] || fail "can't write to $prefix; run this as root, or set PREFIX"
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT

case $from in
    https://*)
        if command -v curl > /dev/null; then
            curl --fail --silent --show-error --location --output "$folder/$file" "$from/$file" || fail "downloading $from/$file failed"
        elif command -v wget > /dev/null; then
            wget --quiet --output-document "$folder/$file" "$from/$file" || fail "downloading $from/$file failed"
        else
            fail "neither curl nor wget is installed"
        fi
        ;;
    http://*) fail "$from isn't https" ;;
    *)
        [ -e "$from/$file" ] || fail "$from has no $file"
        cp "$from/$file" "$folder/$file"
        ;;
esac

echo "$sha256  $folder/$file" | sha256sum --check --status || fail "$file has another checksum: nothing was installed"
tar --extract --gzip --file "$folder/$file" --directory "$prefix" --strip-components 1 --no-same-owner ||
    fail "extracting $file to $prefix failed"
"$prefix/bin/trireme" --version || fail "$prefix/bin/trireme doesn't start; it needs glibc 2.34 or later and libstdc++"

# Only what is missing is named: Debian's containerd would replace Docker's, and remove Docker with it.
missing=
for pair in containerd:containerd runc:runc nft:nftables iptables:iptables ip:iproute2 sysctl:procps host-local:containernetworking-plugins; do
    (PATH=$PATH:/usr/sbin:/sbin:/usr/lib/cni:/usr/libexec/cni:/opt/cni/bin && command -v "${pair%:*}" > /dev/null) ||
        missing="$missing ${pair#*:}"
done
if [ -n "$missing" ]; then
    echo "Nodes need more packages. On Debian and Ubuntu:"
    echo "  apt-get update && apt-get install --no-remove --no-install-recommends$missing"
fi
command -v kubectl > /dev/null || echo "To use a cluster, you need kubectl 1.32 or later: https://kubernetes.io/docs/tasks/tools/"
echo "\`trireme up\` starts a cluster on this machine, \`trireme init\` one for several machines"
