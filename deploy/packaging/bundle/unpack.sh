# Fetches the packages of `pins.txt` whose first word matches $kinds. Writes the programs for the architecture
# $machine to `files/lib/trireme`, and their notices to `files/share/doc/trireme/bundled`. xtask runs it with the
# functions of `xtask/src/tools/sources.sh`.
case $machine in
    amd64) triple=x86_64-linux-gnu loader=/lib64/ld-linux-x86-64.so.2 ;;
    arm64) triple=aarch64-linux-gnu loader=/lib/ld-linux-aarch64.so.1 ;;
esac
own=files/lib/trireme
notices=files/share/doc/trireme/bundled
mkdir -p root $own/bin $own/containerd $own/libexec $own/lib/xtables $notices

cat > $notices/README.txt <<'END'
The programs and libraries in lib/trireme are files of these Debian packages. Those marked as "linked" are
Go libraries in the programs. Each has its notices in SOURCE.copyright, which refers to the texts in common-licenses.

Only runc was changed. So that it runs with glibc 2.34, it imports strtol in place of __isoc23_strtol.

Several are under the GPL, the LGPL or the MPL. Each address has the complete source, with Debian's patches and
build scripts. `apt-get source SOURCE=VERSION` downloads it too.

END
snapshot=$(sed -n 's/^snapshot //p' pins.txt)
grep -E "^($kinds) " pins.txt > wanted
while read -r kind sum archive file; do
    download_debian "$archive" "$file" "$snapshot" "$sum" > /dev/null < /dev/null
    IFS='|' read -r package source version linked <<END
$(dpkg-deb --show --showformat='${Package}|${source:Package}|${source:Version}|${Built-Using}, ${Static-Built-Using}' package.deb)
END
    dpkg-deb --fsys-tarfile package.deb > package.tar
    tar --extract --to-stdout --file package.tar "./usr/share/doc/$package/copyright" > copyright
    [ -s copyright ] || { echo "$package has no copyright file" >&2 && exit 1; }
    cmp -s copyright "$notices/$source.copyright" || cat copyright >> "$notices/$source.copyright"
    if [ "$kind" != notice ]; then
        tar --extract --no-same-owner --file package.tar --directory root
        echo "$source $version https://snapshot.debian.org/package/$source/$version/" >> sources
        echo "$linked" | tr , '\n' |
            sed -n 's|^ *\(.*\) (= \(.*\))$|linked: \1 \2 https://snapshot.debian.org/package/\1/\2/|p' >> linked
    fi
    rm package.deb
done < wanted
LC_ALL=C sort -u sources >> $notices/README.txt
LC_ALL=C sort -u linked >> $notices/README.txt
cp -RL root/usr/share/common-licenses $notices

# These come before the machine's programs, and those in `bin` after them.
# runc executes itself, and so can't start through the loader. It uses the machine's libseccomp.
cp root/usr/bin/containerd root/usr/bin/containerd-shim-runc-v2 root/usr/bin/ctr root/usr/sbin/runc $own/containerd
bind_to_old_strtol $own/containerd/runc
cp root/usr/bin/kubectl root/sbin/sysctl $own/bin
for plugin in bandwidth bridge host-local loopback portmap ptp; do
    cp root/usr/lib/cni/$plugin $own/bin
done

cp root/usr/sbin/nft root/usr/sbin/xtables-nft-multi root/bin/ip root/sbin/tc $own/libexec
for name in iptables iptables-save iptables-restore ip6tables ip6tables-save ip6tables-restore; do
    ln -s xtables-nft-multi $own/libexec/$name
done
for library in bpf.so.1 bsd.so.0 cap.so.2 edit.so.2 elf.so.1 gmp.so.10 jansson.so.4 md.so.0 mnl.so.0 nftables.so.1 \
    nftnl.so.11 tinfo.so.6 xtables.so.12 z.so.1; do
    cp -L root/usr/lib/$triple/lib$library $own/lib 2> /dev/null || cp -L root/lib/$triple/lib$library $own/lib
done
cp -P root/usr/lib/$triple/xtables/*.so $own/lib/xtables
# No rule of a node uses these, and they need more libraries.
rm $own/lib/xtables/libxt_connlabel.so $own/lib/xtables/libebt_*.so $own/lib/xtables/libarpt_*.so
for program in $own/libexec/*; do
    name=${program##*/}
    [ "$name" != xtables-nft-multi ] || continue
    cat > "$own/bin/$name" <<END
#!/bin/sh
# LD_LIBRARY_PATH would also reach the programs that this one starts.
own=\${0%/*}/..
XTABLES_LIBDIR=\$own/lib/xtables exec $loader --library-path "\$own/lib" "\$own/libexec/$name" "\$@"
END
    chmod +x "$own/bin/$name"
done
rm -r root package.tar
