//! Namespaces for a whole program. Every port is free in them, and no packet leaves.

use anyhow::Context as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// The address of the namespace. API servers refuse to advertise a loopback address.
pub const ADDRESS: &str = "192.0.2.2";
const INSIDE: &str = "TRIREME_TEST_ISOLATED";
const MOUNTS: &str = "for directory in /run/trireme /run/netns; do
    mkdir -p $directory; mount -t tmpfs none $directory; done";
const EXEC: &str = r#"exec "$0" "$@""#;
/// The shell stays as process 1, and reaps orphans. When it exits, the kernel ends all other processes.
const INIT: &str = r#"trap : INT; "$0" "$@"; exit"#;

/// What a program doesn't share with the host. Each level includes those before it.
#[derive(Clone, Copy)]
pub enum Isolation {
    Network,
    /// Named network namespaces are mounts, so they disappear with the program too.
    Mounts,
    Processes,
}

impl Isolation {
    /// Executes this program again in new namespaces, and returns there. Needs root.
    pub fn enter(self) -> anyhow::Result<()> {
        if std::env::var_os(INSIDE).is_some() {
            return Ok(());
        }
        anyhow::ensure!(rustix::process::geteuid().is_root(), "this task needs root");
        let (flags, mounts, start) = match self {
            Self::Network => ("--net", "", EXEC),
            Self::Mounts => ("--net --mount", MOUNTS, EXEC),
            Self::Processes => ("--net --pid --mount-proc --kill-child", MOUNTS, INIT),
        };
        let script = format!(
            "ip link set lo up
             ip link add eth0 up type bridge
             ip address add {ADDRESS}/24 dev eth0
             ip route add default via 192.0.2.1
             unset http_proxy https_proxy all_proxy HTTP_PROXY HTTPS_PROXY ALL_PROXY
             {mounts}
             {start}"
        );
        let error = Command::new("unshare")
            .args(flags.split(' '))
            .args(["sh", "-ec", &script])
            .arg(std::env::current_exe()?)
            .args(std::env::args_os().skip(1))
            .env(INSIDE, "1")
            .exec();
        Err(error).context("failed to run unshare")
    }
}
