#!/bin/sh
# Unpacks containerd 2 of Debian 14 into `./bin`. It installs nothing, and leaves apt's own lists alone.
set -eu
mkdir -p lists/partial
keys=/usr/share/keyrings/debian-archive-keyring.gpg
echo "deb [signed-by=$keys] http://deb.debian.org/debian forky main" > sources.list
apt() {
    apt-get -qq -o Dir::Etc::SourceList="$PWD/sources.list" -o Dir::Etc::SourceParts=- -o Dir::State::Lists="$PWD/lists" \
        -o Dir::Cache="$PWD/lists" -o Acquire::Languages=none "$@"
}
apt update
apt download containerd
dpkg-deb --extract containerd_*.deb debian
rm -r lists containerd_*.deb
debian/usr/bin/containerd --version | grep -F containerd/v2
mv debian/usr/bin bin
