#!/bin/sh
# usage: apt.sh POLICY 'SERVICE...' PACKAGE...
#
# Installs packages, and removes none. Their services don't start, now or at the next boot.
# POLICY is /usr/sbin/policy-rc.d; see invoke-rc.d(8). An administrator's own stays as it is.
set -eu
policy=$1 services=$2
shift 2

# It refuses only below this script, so it does no harm if it is left behind.
ours='#!/bin/sh
# Written by `cargo xtask setup` of Trireme. It can be removed.
[ -z "$TRIREME_SETUP" ] || exit 101'

finish() {
    for service in $services; do
        if systemctl is-enabled --quiet "$service" 2> /dev/null; then systemctl disable --quiet "$service"; fi
    done
    if [ "$(cat "$policy" 2> /dev/null)" = "$ours" ]; then rm "$policy"; fi
}
trap finish EXIT
trap 'exit 130' HUP INT TERM

if [ ! -e "$policy" ] && [ ! -L "$policy" ]; then
    printf '%s\n' "$ours" > "$policy.trireme"
    chmod 755 "$policy.trireme"
    mv "$policy.trireme" "$policy"
fi
export TRIREME_SETUP=1 DEBIAN_FRONTEND=noninteractive
set -- apt-get install --yes --no-remove --no-install-recommends "$@"
# The first attempt fails if the package lists are outdated or missing.
"$@" || { apt-get update && "$@"; }
