//! A machine on which systemd runs, as process 1 of a process namespace.
//!
//! It sees the host's files through an overlay that is discarded at the end. The data directory of containers
//! is on a real disk.

use super::Backend;
use crate::host::{self, Daemon, quietly, run};
use crate::switch::Namespace;
use crate::wait::poll;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

/// The script that creates the machine's cgroups and starts it. Its arguments are a directory, the host name,
/// and the data directory of its nodes.
const ENTER: &str = r#"
set -e
for folder in $(findmnt -rno TARGET -t cgroup,cgroup2); do
    mkdir -p "$folder/$2"
    # A new cpuset of cgroup v1 has no processors, and accepts no process.
    case $folder in */cpuset)
        for file in cpuset.cpus cpuset.mems; do cat "$folder/$file" > "$folder/$2/$file"; done ;;
    esac
    echo $$ > "$folder/$2/cgroup.procs" 2> /dev/null || rmdir "$folder/$2"
done
exec unshare --mount --pid --uts --ipc --cgroup --fork --kill-child --propagation private sh -c "$BOOT" sh "$@"
"#;
const BOOT: &str = r#"
set -e
root="$1/root"
[ -e "$root" ] && is_new=false || is_new=true
mkdir -p "$root" "$1/over/upper" "$1/over/work"
mount -t overlay overlay -o "lowerdir=/,upperdir=$1/over/upper,workdir=$1/over/work" "$root"
mount --rbind /dev "$root/dev"
mount -t proc proc "$root/proc"
mount -t sysfs sysfs "$root/sys"
mount -t tmpfs tmpfs "$root/run"
mkdir -p "$root$3" "$1/data"
mount --bind "$1/data" "$root$3"
[ "$(stat -fc %T /sys/fs/cgroup)" = cgroup2fs ] || mount -t tmpfs tmpfs "$root/sys/fs/cgroup"
findmnt -rno TARGET,FSTYPE -t cgroup,cgroup2 | while read -r folder kind; do
    mkdir -p "$root$folder"
    name=$(basename "$folder")
    case "$kind $name" in
        cgroup2*) mount -t cgroup2 cgroup2 "$root$folder" ;;
        *systemd) mount -t cgroup -o none,name=systemd cgroup "$root$folder" ;;
        *) mount -t cgroup -o "$name" cgroup "$root$folder" ;;
    esac
done
echo "$2" > "$root/etc/hostname"
cd "$root"
mkdir -p old
pivot_root . old
umount -l /old
init() { exec env -i container=other PATH="$PATH" /lib/systemd/systemd --unit=basic.target; }
$is_new || init
# Hide what other tests have left on the host, because `trireme leave` would keep it. Only the overlay changes.
rm -rf /etc/trireme /var/log/pods /var/lib/kubelet /etc/cni/net.d /opt/cni/bin /var/lib/trireme /var/lib/trireme-server \
    /etc/systemd/system/trireme* /etc/systemd/system/*/trireme*
# There are no devices, consoles or logins here.
for unit in systemd-udevd.service systemd-udev-trigger.service getty.target systemd-logind.service \
    systemd-modules-load.service systemd-sysctl.service systemd-remount-fs.service systemd-networkd.service \
    systemd-resolved.service systemd-timesyncd.service containerd.service; do
    ln -sf /dev/null "/etc/systemd/system/$unit"
done
init
"#;
/// Replaces a network namespace with one that has only its link and its first address.
const RESET_NETWORK: &str = r#"
address=$(ip -n $0 -4 -brief address show eth0 | awk '{print $3}')
exec 9< /run/netns/$0
ip netns delete $0
ip netns add $0
nsenter --net=/proc/self/fd/9 ip link set eth0 netns $0
ip -n $0 link set lo up
ip -n $0 link set eth0 up
ip -n $0 address add $address dev eth0
ip -n $0 route add default via 10.77.0.254
"#;

pub struct Systemd {
    namespace: Namespace,
    directory: PathBuf,
    data: String,
    /// The parent process of systemd.
    parent: Daemon,
}

impl Systemd {
    pub fn new(directory: PathBuf, namespace: Namespace, data: &str) -> Self {
        // It is mounted on the host, so that the machine's files outlast a power cut.
        let changes = host::directory(&directory.join("over"));
        run("mount", &["-t", "tmpfs", "tmpfs", &changes.to_string_lossy()]);
        Self {
            parent: boot(&directory, &namespace, data).expect("nsenter"),
            namespace,
            directory,
            data: data.to_owned(),
        }
    }
}

fn boot(directory: &Path, namespace: &Namespace, data: &str) -> std::io::Result<Daemon> {
    remove_own_cgroups(namespace);
    let mut boot = namespace.command("sh");
    boot.args(["-c", ENTER, "sh"]).arg(directory);
    boot.args([namespace.name(), data]).env("BOOT", BOOT);
    boot.stdin(Stdio::null())
        .stdout(Stdio::null())
        .spawn()
        .map(Daemon)
}

impl Backend for Systemd {
    fn command(&self, program: &str, args: &[&str]) -> Command {
        let parent = self.parent.0.id();
        let children = std::fs::read_to_string(format!("/proc/{parent}/task/{parent}/children"));
        let systemd = children.unwrap_or_default().trim().to_owned();
        let mut command = Command::new("nsenter");
        // What a test installs comes before the programs of the host.
        let path = std::env::var("PATH").expect("a PATH");
        command.env("PATH", format!("/usr/local/bin:{path}"));
        command
            .args(["--target", &systemd, "--all", "--", program])
            .args(args);
        command
    }

    fn has_systemd(&self) -> bool {
        true
    }

    fn cut_power(&mut self) {
        // Otherwise, the kernel would close the machine's connections and refuse new ones.
        let _unplugged = self.namespace.ip("link set eth0 down");
        // systemd is killed with its parent, and all other processes with systemd.
        let _ended = self.parent.0.kill().and_then(|()| self.parent.0.wait());
    }

    fn power_on(&mut self, clock: Option<&str>) -> anyhow::Result<()> {
        anyhow::ensure!(clock.is_none(), "this kind of machine has the host's clock");
        host::output(Command::new("sh").args(["-ec", RESET_NETWORK, self.namespace.name()]))?;
        self.parent = boot(&self.directory, &self.namespace, &self.data)?;
        Ok(())
    }
}

impl Drop for Systemd {
    fn drop(&mut self) {
        remove_own_cgroups(&self.namespace);
        quietly("umount", &["-l", &self.directory.join("over").to_string_lossy()]);
        remove(&self.directory);
    }
}

/// Killed processes take a moment to leave their cgroups.
fn remove_own_cgroups(namespace: &Namespace) {
    let script = r#"for own in /sys/fs/cgroup/$0 /sys/fs/cgroup/*/$0; do
        [ ! -e "$own" ] || find "$own" -type d -delete; done"#;
    let attempt = || host::output(Command::new("sh").args(["-ec", script, namespace.name()]));
    if let Err(error) = poll(Duration::from_secs(20), attempt) {
        eprintln!("failed to remove the cgroups of {}: {error:#}", namespace.name());
    }
}

/// Removes a directory without entering other file systems, because a mount may linger for a moment.
fn remove(directory: &Path) {
    quietly("rm", &["-rf", "--one-file-system", &directory.to_string_lossy()]);
}
