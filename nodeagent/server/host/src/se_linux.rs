//! Reads the machine's SELinux state as container runtimes do (`opencontainers/selinux`), and labels files.

use rustix::fs::{Mode, OFlags, StatVfsMountFlags, XattrFlags};
use std::fs;
use std::io::{self, Write as _};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};

const ATTRIBUTE: &str = "security.selinux";

/// Whether a policy is loaded, be it enforced or not. A container that must not use SELinux has its file
/// system read-only, or not at all.
pub fn is_enabled() -> bool {
    let mount = rustix::fs::statvfs("/sys/fs/selinux/enforce");
    mount.is_ok_and(|mount| !mount.f_flag.contains(StatVfsMountFlags::RDONLY))
        && fs::read("/proc/self/attr/current").is_ok_and(|label| !label.starts_with(b"kernel"))
}

/// Returns the label for files that all containers may use, or `None` if the policy has no types for
/// containers. `root` is the machine's root directory.
pub fn container_file_label(root: &Path) -> io::Result<Option<String>> {
    let mut contexts = read(&root.join("usr/share/containers/selinux/contexts"))?;
    if contexts.is_none()
        && let Some(directory) = contexts_directory(root)?
    {
        contexts = read(&directory.join("lxc_contexts"))?;
    }
    let contexts = contexts.unwrap_or_default();
    let (Some(process), Some(file)) = (setting(&contexts, "process"), setting(&contexts, "file")) else {
        return Ok(None);
    };
    // A policy's files may name types whose module isn't loaded. The kernel refuses those.
    for label in [process, file] {
        let check = root.join("sys/fs/selinux/context");
        let mut check = fs::File::options().write(true).open(check)?;
        match check.write_all(label.as_bytes()) {
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => return Ok(None),
            result => result?,
        }
    }
    Ok(Some(file.to_owned()))
}

/// Returns the directory `contexts` of the configured policy. `root` is the machine's root directory.
pub fn contexts_directory(root: &Path) -> io::Result<Option<PathBuf>> {
    let config = read(&root.join("etc/selinux/config"))?.unwrap_or_default();
    Ok(setting(&config, "SELINUXTYPE").map(|policy| root.join(format!("etc/selinux/{policy}/contexts"))))
}

fn read(path: &Path) -> io::Result<Option<String>> {
    Ok(disk::read(path)?.map(|text| String::from_utf8_lossy(&text).into_owned()))
}

fn setting<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    let mut settings = text.lines().filter_map(|line| line.split_once('='));
    let (_, value) = settings.find(|(name, _)| name.trim() == key)?;
    Some(value.trim().trim_matches('"')).filter(|value| !value.is_empty())
}

/// Returns a file's label, if it has one. A link is followed.
pub(crate) fn label_of(path: &Path) -> Option<String> {
    let mut label = [0_u8; 1024];
    let length = rustix::fs::getxattr(path, ATTRIBUTE, &mut label[..]).ok()?;
    let label = String::from_utf8_lossy(&label[..length]);
    Some(label.trim_end_matches('\0').to_owned())
}

/// Returns the type in a file's label.
pub fn type_of(path: &Path) -> Option<String> {
    Some(label_of(path)?.split(':').nth(2)?.to_owned())
}

/// Labels a directory. What is created in it from now on inherits the type.
pub fn label_directory(path: &Path, label: &str) {
    if let Err(error) = rustix::fs::setxattr(path, ATTRIBUTE, label.as_bytes(), XattrFlags::empty()) {
        tracing::warn!(dir = %path.display(), %error, "failed to set an SELinux label");
    }
}

/// Whether `path` is on a writable mount whose files have labels of their own.
pub(crate) fn can_relabel(path: &Path) -> io::Result<bool> {
    let file = rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    let info = fs::read_to_string(format!("/proc/thread-self/fdinfo/{}", file.as_raw_fd()))?;
    let id = info.lines().find_map(|line| line.strip_prefix("mnt_id:"));
    let table = fs::read("/proc/thread-self/mountinfo")?;
    let found = id.and_then(|id| mount_takes_labels(&String::from_utf8_lossy(&table), id.trim()));
    found.ok_or_else(|| io::Error::other(format!("failed to find the mount of {}", path.display())))
}

/// `table` has the format of proc_pid_mountinfo(5).
fn mount_takes_labels(table: &str, id: &str) -> Option<bool> {
    let line = table.lines().find(|line| line.split(' ').next() == Some(id))?;
    let (mount, file_system) = line.split_once(" - ")?;
    let lists = [mount.split(' ').nth(5)?, file_system.split(' ').nth(2)?];
    let has = |wanted: &str| {
        lists
            .iter()
            .any(|list| list.split(',').any(|option| option == wanted))
    };
    Some(has("seclabel") && !has("ro"))
}

#[cfg(test)]
mod tests {
    use super::{can_relabel, container_file_label, fs, mount_takes_labels};

    #[test]
    fn the_labels_are_those_of_the_container_package_or_else_of_the_configured_policy() {
        let root = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        let label = || container_file_label(root.path()).unwrap();
        write("sys/fs/selinux/context", "");
        write("etc/selinux/config", "# SELINUXTYPE=mls\nSELINUXTYPE=default\n");
        assert_eq!(label(), None);
        let policy_file = "etc/selinux/default/contexts/lxc_contexts";
        write(policy_file, "file = \"u:r:a_t:s0\"\n");
        assert_eq!(label(), None, "there is no type for processes");
        write(policy_file, "process = \"u:r:p_t:s0\"\nfile = \"u:r:a_t:s0\"\n");
        assert_eq!(label().as_deref(), Some("u:r:a_t:s0"));
        write(
            "usr/share/containers/selinux/contexts",
            "ro_file=\"u:r:ro_t:s0\"\nprocess = \"u:r:p_t:s0\"\nfile = \"u:r:b_t:s0\"\n",
        );
        assert_eq!(label().as_deref(), Some("u:r:b_t:s0"));
        fs::remove_file(root.path().join("sys/fs/selinux/context")).unwrap();
        container_file_label(root.path()).unwrap_err();
    }

    #[test]
    fn only_a_writable_mount_with_seclabel_takes_labels() {
        let table = "\
1 0 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw,seclabel,errors=remount-ro
10 1 0:50 / /seclabel rw - nfs4 nas:/ rw,vers=4.2
11 1 8:1 /data /a ro,relatime - ext4 /dev/sda1 rw,seclabel
12 1 8:2 / /b rw - xfs /dev/sda2 rw,context=\"system_u:object_r:container_file_t:s0:c1,c2\"
";
        let found = ["1", "10", "11", "12", "13"].map(|id| mount_takes_labels(table, id));
        assert_eq!(found, [Some(true), Some(false), Some(false), Some(false), None]);
        assert!(!can_relabel("/proc".as_ref()).unwrap());
    }
}
