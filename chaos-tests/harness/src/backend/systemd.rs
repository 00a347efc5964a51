//! A machine on which systemd runs, as process 1 of a process namespace.
//!
//! It sees the host's files through an overlay that is discarded at the end. The data directory of containers
//! is on a real disk.

use super::Backend;
use crate::host::{Daemon, quietly, remove_cgroups};
use crate::switch::Namespace;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The script that creates the machine's cgroups and starts it. Its arguments are a directory, the host name,
/// and the data directory of its nodes.
const ENTER: &str = r#"
set -e
for folder in $(findmnt -rno TARGET -t cgroup,cgroup2); do
    mkdir -p "$folder/$2"
    # A new cpuset has no processors and accepts no process; systemd doesn't need one.
    echo $$ > "$folder/$2/cgroup.procs" 2> /dev/null || rmdir "$folder/$2"
done
exec unshare --mount --pid --uts --ipc --cgroup --fork --kill-child --propagation private sh -c "$BOOT" sh "$@"
"#;
const BOOT: &str = r#"
set -e
root="$1/root"
mkdir "$1/over" "$1/root"
mount -t tmpfs tmpfs "$1/over"
mkdir "$1/over/upper" "$1/over/work"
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
# Hide what other tests have left on the host, because `trireme leave` would keep it. Only the overlay changes.
rm -rf /etc/trireme /var/log/pods /var/lib/kubelet /etc/cni/net.d /opt/cni/bin /var/lib/trireme /var/lib/trireme-server \
    /etc/systemd/system/trireme* /etc/systemd/system/*/trireme*
# There are no devices, consoles or logins here.
for unit in systemd-udevd.service systemd-udev-trigger.service getty.target systemd-logind.service \
    systemd-modules-load.service systemd-sysctl.service systemd-remount-fs.service systemd-networkd.service \
    systemd-resolved.service systemd-timesyncd.service containerd.service; do
    ln -sf /dev/null "/etc/systemd/system/$unit"
done
exec env -i container=other PATH="$PATH" /lib/systemd/systemd --unit=basic.target
"#;

pub struct Systemd {
    namespace: Namespace,
    directory: PathBuf,
    /// The parent process of systemd.
    parent: Daemon,
}

impl Systemd {
    pub fn new(directory: PathBuf, namespace: Namespace, data: &str) -> Self {
        let mut boot = namespace.command("sh");
        boot.args(["-c", ENTER, "sh"]).arg(&directory);
        boot.args([namespace.name(), data]).env("BOOT", BOOT);
        let parent = boot.stdin(Stdio::null()).stdout(Stdio::null()).spawn();
        Self {
            namespace,
            directory,
            parent: Daemon(parent.expect("nsenter")),
        }
    }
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
        // systemd is killed with its parent, and all other processes with systemd.
        let _ended = self.parent.0.kill().and_then(|()| self.parent.0.wait());
    }
}

impl Drop for Systemd {
    fn drop(&mut self) {
        remove_cgroups(&format!("*/{}*", self.namespace.name()));
        remove(&self.directory);
    }
}

/// Removes a directory without entering other file systems, because a mount may linger for a moment.
fn remove(directory: &Path) {
    quietly("rm", &["-rf", "--one-file-system", &directory.to_string_lossy()]);
}
