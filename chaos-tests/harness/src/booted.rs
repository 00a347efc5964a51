//! A machine on which systemd runs, as process 1 of a process namespace.
//!
//! It sees the host's files through an overlay that is discarded at the end. The data directory of containers
//! is on a real disk.

use crate::host::{quietly, remove_cgroups};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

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
rm -rf /etc/trireme /var/log/pods /var/lib/kubelet /etc/cni/net.d /opt/cni/bin
# There are no devices, consoles or logins here.
for unit in systemd-udevd.service systemd-udev-trigger.service getty.target systemd-logind.service \
    systemd-modules-load.service systemd-sysctl.service systemd-remount-fs.service systemd-networkd.service \
    systemd-resolved.service systemd-timesyncd.service containerd.service; do
    ln -sf /dev/null "/etc/systemd/system/$unit"
done
exec env -i container=other PATH="$PATH" /lib/systemd/systemd --unit=basic.target
"#;

pub struct Booted {
    namespace: String,
    pub address: String,
    directory: PathBuf,
    /// The parent process of systemd.
    parent: Child,
}

impl Booted {
    pub(crate) fn new(directory: PathBuf, namespace: String, address: String, data: &str) -> Self {
        std::fs::create_dir_all(&directory).expect("a folder");
        // `ip netns exec` would hide the control groups.
        let parent = Command::new("nsenter")
            .arg(format!("--net=/run/netns/{namespace}"))
            .args(["sh", "-c", ENTER, "sh"])
            .arg(&directory)
            .args([&namespace, data])
            .env("BOOT", BOOT)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .expect("ip");
        Self {
            namespace,
            address,
            directory,
            parent,
        }
    }

    /// The host name of the machine and name of its node.
    pub fn name(&self) -> &str {
        &self.namespace
    }

    /// Runs a shell command on the machine.
    pub fn output(&self, line: &str) -> Output {
        let parent = self.parent.id();
        let children = std::fs::read_to_string(format!("/proc/{parent}/task/{parent}/children"));
        let systemd = children.unwrap_or_default().trim().to_owned();
        let mut command = Command::new("nsenter");
        command.args(["--target", &systemd, "--all", "--", "sh", "-c", line]);
        command.stdin(Stdio::null()).output().expect("nsenter")
    }

    /// Runs a shell command that must succeed. Returns its output.
    ///
    /// # Panics
    /// If the command fails.
    pub fn run(&self, line: &str) -> String {
        let output = self.output(line);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let said = text(&output.stdout);
        if !output.status.success() {
            let units = self.output("journalctl --no-pager -n 60 --unit 'trireme*'");
            panic!("{line}: {said}{}\n{}", text(&output.stderr), text(&units.stdout));
        }
        said
    }
}

impl Drop for Booted {
    fn drop(&mut self) {
        // systemd is killed with its parent, and all other processes with systemd.
        let _ended = self.parent.kill();
        let _status = self.parent.wait();
        quietly("ip", &["netns", "delete", &self.namespace]);
        remove_cgroups(&format!("*/{}*", self.namespace));
        remove(&self.directory);
    }
}

/// Removes a directory without entering other file systems, because a mount may linger for a moment.
fn remove(directory: &Path) {
    quietly("rm", &["-rf", "--one-file-system", &directory.to_string_lossy()]);
}
