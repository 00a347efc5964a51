//! A local cluster of an ordinary user.

use std::process::Command;
use test_harness::paths;

/// Gives `nobody` subordinate ids and a usable `/dev/net/tun` in a private mount namespace, and runs the
/// check as that user. The arguments are a directory, the binary and the check. The user may have no access
/// to their directories.
const AS_USER: &str = r#"
cd "$1"
chmod 755 .
mkdir etc work devices
mkdir -m 1777 home
echo nobody:3000000000:65536 | tee etc/subuid >etc/subgid
mount -t overlay -o "lowerdir=/etc,upperdir=$1/etc,workdir=$1/work" overlay /etc
mount -t tmpfs tmpfs devices
mknod -m 666 devices/tun c 10 200
mount --bind devices/tun /dev/net/tun
touch trireme
mount --bind "$2" trireme
install -m 644 "$3" check.sh
exec setpriv --reuid=65534 --regid=65534 --clear-groups \
    env -i PATH=/usr/local/bin:/usr/bin:/bin HOME="$1/home" TMPDIR="$1/home" XDG_RUNTIME_DIR=/run/absent \
    sh "$1/check.sh" "$1/trireme" none
"#;

#[test]
fn an_ordinary_user_runs_pods_and_a_chaos_test_and_leaves_nothing_behind() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut check = Command::new("unshare");
    check
        .args(["--mount", "sh", "-ec", AS_USER, "sh"])
        .arg(directory.path());
    check.arg(paths::trireme());
    check.arg(paths::repository("deploy/packaging/enclosed.sh"));
    assert!(check.status().expect("unshare").success());
}
