//! A network namespace in which every port is free, and from which no packet leaves.

use anyhow::Context as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// The address of the namespace. API servers refuse to advertise a loopback address.
pub const ADDRESS: &str = "192.0.2.2";
const INSIDE: &str = "TRIREME_BENCH_ISOLATED";

/// Executes this program again in a new network namespace, and returns there. Needs root.
pub fn isolate() -> anyhow::Result<()> {
    if std::env::var_os(INSIDE).is_some() {
        return Ok(());
    }
    anyhow::ensure!(rustix::process::geteuid().is_root(), "this task needs root");
    let script = format!(
        "ip link set lo up
         ip link add eth0 up type bridge
         ip address add {ADDRESS}/24 dev eth0
         ip route add default via 192.0.2.1
         unset http_proxy https_proxy all_proxy HTTP_PROXY HTTPS_PROXY ALL_PROXY
         exec \"$0\" \"$@\""
    );
    let error = Command::new("unshare")
        .args(["--net", "sh", "-ec", &script])
        .arg(std::env::current_exe()?)
        .args(std::env::args_os().skip(1))
        .env(INSIDE, "1")
        .exec();
    Err(error).context("failed to run unshare")
}
