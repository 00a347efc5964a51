#!/bin/sh
# usage: deploy/packaging/bundle/pin.sh
# Writes Debian's current packages to `pins.txt`. apt checks the signatures of their lists.
set -eu
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT

# usage: pin SUITE PACKAGE...
pin() {
    suite=$1
    shift
    mkdir -p "$work/$suite/partial"
    printf 'deb http://deb.debian.org/%s main\n' "debian $suite" "debian-security $suite-security" > "$work/$suite.list"
    cat > "$work/apt.conf" <<END
Dir::State::lists "$work/$suite"; Dir::State::status "/dev/null"; Dir::Cache "$work/$suite";
Dir::Etc::sourcelist "$work/$suite.list"; Dir::Etc::sourceparts "-";
APT::Architectures { "amd64"; "arm64"; }; Acquire::Languages "none";
END
    apt-get -c "$work/apt.conf" update --quiet --error-on=any >&2
    apt-cache -c "$work/apt.conf" dumpavail | awk -v wanted="$*" '
        function field(name) {
            return match("\n" $0, "\n" name ": [^\n]*") ? substr($0, RSTART + length(name) + 2, RLENGTH - length(name) - 3) : ""
        }
        BEGIN { RS = ""; count = split(wanted, names, " "); for (i in names) is_wanted[names[i]] = 1 }
        {
            package = field("Package"); machine = field("Architecture"); file = field("Filename")
            line = field("SHA256") " " (file ~ /^pool\/updates/ ? "debian-security " : "debian ") file
            if (package in is_wanted) {
                print machine, line
                found++
                n = split(field("Built-Using") ", " field("Static-Built-Using"), parts, ", ")
                for (i = 1; i <= n; i++) if (split(parts[i], words, " ")) linked[words[1]] = 1
            }
            # Each package of a source has its copyright file, so the smallest will do.
            source = split(field("Source"), words, " ") ? words[1] : package
            size = field("Size") + 0
            if (machine != "arm64" && (!(source in least) || size < least[source])) { least[source] = size; smallest[source] = line }
        }
        END {
            if (found != 2 * count) { print "a package is missing" > "/dev/stderr"; exit 1 }
            for (source in linked) {
                if (!(source in smallest)) { print source " has no package" > "/dev/stderr"; exit 1 }
                print "notice", smallest[source]
            }
        }' >> "$work/pins"
}

# Debian 13 has it for glibc 2.34. Its other packages need 2.38.
pin trixie kubectl
pin bookworm base-files iproute2 iptables libbpf1 libbsd0 libcap2 libedit2 libelf1 libgmp10 libjansson4 libmd0 libmnl0 \
    libnftables1 libnftnl11 libtinfo6 libxtables12 nftables procps zlib1g
# The stable releases lack security fixes. `unpack.sh` adapts runc to glibc 2.34. The runc of `experimental` is newer,
# but needs a libseccomp that Debian 12 lacks.
pin forky containerd containernetworking-plugins runc
{
    date -u +'snapshot %Y%m%dT%H%M%SZ'
    LC_ALL=C sort -u -k1,1 -k4 "$work/pins"
} > "$(dirname "$0")/pins.txt"
