#!/bin/sh
# Installs Trireme @VERSION@.
#
#   sh install.sh [FROM]
#
# containerd, runc and the network tools go to lib/trireme. The machine's own programs stay as they are.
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

# sudo's PATH may lack the prefix.
has() {
    (PATH=$PATH:$prefix/bin:$prefix/sbin && command -v "$1" > /dev/null)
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
    -*) fail "usage: [PREFIX=FOLDER] sh install.sh [FOLDER | https://ADDRESS]" ;;
    http://*) fail "$from isn't https" ;;
    *)
        [ -e "$from/$file" ] || fail "$from has no $file"
        cp "$from/$file" "$folder/$file"
        ;;
esac

echo "$sha256  $folder/$file" | sha256sum --check --status || fail "$file has another checksum: nothing was installed"

own=$prefix/lib/trireme
tar --extract --gzip --file "$folder/$file" --directory "$prefix" --strip-components 1 --no-same-owner ||
    fail "extracting $file to $prefix failed"
"$prefix/bin/trireme" --version || fail "$prefix/bin/trireme doesn't start; it needs glibc 2.34 or later, and libgcc"

if ! has kubectl && [ ! -e "$prefix/bin/kubectl" ] && [ ! -L "$prefix/bin/kubectl" ]; then
    ln -s ../lib/trireme/bin/kubectl "$prefix/bin/kubectl"
fi
"$own/containerd/runc" --version > /dev/null || echo "Nodes also need libseccomp (Debian: libseccomp2)"
[ -e /etc/protocols ] || echo "Nodes also need /etc/protocols (Debian: netbase)"
echo "\`trireme up\` starts a cluster on this machine, \`trireme init\` one for several machines"
