//! Gives a node that shares its machine's files a directory with entries of its own.
//!
//! A mount on a single file wouldn't do, because the kernel drops it when the machine replaces that file.

use anyhow::{Context as _, anyhow};
use rustix::fs::CWD;
use rustix::mount::{
    MountFlags, MoveMountFlags, OpenTreeFlags, mount, mount_bind_recursive, move_mount, open_tree,
};
use rustix::thread::{LinkNameSpaceType, UnshareFlags, move_into_link_name_space};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::{fs, io, thread};

/// Runs `work` on a thread that is in the mount namespace which the file `namespace` pins.
pub fn within(namespace: &Path, work: impl FnOnce() -> anyhow::Result<()> + Send) -> anyhow::Result<()> {
    let inside = || {
        let namespace = fs::File::open(namespace)?;
        // It is deprecated because of the flag `FILES`.
        #[allow(deprecated)]
        rustix::thread::unshare(UnshareFlags::FS)?;
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Mount))?;
        work()
    };
    let ended = thread::scope(|scope| scope.spawn(inside).join());
    ended.map_err(|_| anyhow!("a thread has panicked"))?
}

/// Replaces a directory by a writable one that has the entries which `keeps` accepts. The machine's version
/// stays inside of it, under the name `original`.
/// An overlay wouldn't do, because it can't copy up what belongs to the machine's root.
pub fn cover(directory: &Path, original: &str, keeps: impl Fn(&Path) -> bool) -> anyhow::Result<()> {
    cover_with(None, directory, original, keeps)
}

/// Like [`cover`]. If there is a `lasting` directory, new entries are kept there, and return with the next call.
/// They hide the machine's entries of the same name.
pub fn cover_with(
    lasting: Option<&Path>,
    directory: &Path,
    original: &str,
    keeps: impl Fn(&Path) -> bool,
) -> anyhow::Result<()> {
    let machines = tree(directory)?;
    let attempt = || {
        match lasting {
            Some(lasting) => {
                fs::create_dir_all(lasting)?;
                fs::set_permissions(lasting, std::os::unix::fs::PermissionsExt::from_mode(0o755))?;
                attach(&tree(lasting)?, directory)?;
            }
            None => mount("tmpfs", directory, "tmpfs", MountFlags::empty(), c"mode=755")?,
        }
        attach(&machines, &directory.join(original))?;
        let copies = lasting.map(|_| directory.join(format!("{original}-links")));
        for entry in fs::read_dir(directory.join(original))? {
            let entry = entry?;
            let shown = directory.join(entry.file_name());
            // Unlike a mount, a link follows a file that is replaced. It is relative, so that it also
            // works in a pod that mounts the directory.
            let to_original = Path::new(original).join(entry.file_name());
            let record = copies.as_ref().map(|copies| copies.join(entry.file_name()));
            if !keeps(&shown) || !make_way(&shown, &to_original, record.as_deref())? {
                continue;
            }
            let kind = entry.file_type()?;
            if kind.is_symlink() {
                copy_link(&entry.path(), &shown, record.as_deref())?;
            } else if kind.is_dir() {
                fs::create_dir(&shown)?;
                mount_bind_recursive(entry.path(), &shown)?;
            } else {
                symlink(to_original, &shown)?;
            }
        }
        anyhow::Ok(())
    };
    attempt().with_context(|| format!("failed to mount a private {}", directory.display()))
}

/// Copies one of the machine's links. A link to the original wouldn't do: programs read the targets of links such
/// as `/etc/localtime`, and a relative target would lead elsewhere.
///
/// The copy looks like a link that the node has made, and the machine's may change. So `record` gets a second
/// copy, by which [`make_way`] knows the first.
fn copy_link(link: &Path, copy: &Path, record: Option<&Path>) -> io::Result<()> {
    let target = link.read_link()?;
    if let Some(record) = record {
        record.parent().map(fs::create_dir_all).transpose()?;
        symlink(&target, record)?;
    }
    symlink(target, copy)
}

/// Removes the link or the mount point that an earlier [`cover_with`] has left, with its `record`.
/// Returns false if the node has put something of its own there.
fn make_way(path: &Path, to_original: &Path, record: Option<&Path>) -> io::Result<bool> {
    let is_free = match path.symlink_metadata() {
        Err(_) => true,
        Ok(found) if found.is_symlink() => {
            let target = path.read_link()?;
            let recorded = record.and_then(|record| record.read_link().ok());
            let is_ours = target == to_original || recorded == Some(target);
            if is_ours {
                fs::remove_file(path)?;
            }
            is_ours
        }
        Ok(found) => found.is_dir() && fs::remove_dir(path).is_ok(),
    };
    if let Some(record) = record.filter(|record| record.is_symlink()) {
        fs::remove_file(record)?;
    }
    Ok(is_free)
}

/// Returns a copy of the directory's mounts, which stays usable when the directory is covered.
pub fn tree(directory: &Path) -> anyhow::Result<OwnedFd> {
    let flags =
        OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_RECURSIVE;
    open_tree(CWD, directory, flags)
        .with_context(|| format!("failed to copy the mounts of {}", directory.display()))
}

/// Creates the directory `target` unless it exists, and mounts a [`tree`] there.
pub fn attach(tree: &OwnedFd, target: &Path) -> anyhow::Result<()> {
    let attempt = || {
        fs::create_dir_all(target)?;
        io::Result::Ok(move_mount(
            tree,
            "",
            CWD,
            target,
            MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH,
        )?)
    };
    attempt().with_context(|| format!("failed to mount {}", target.display()))
}

#[cfg(test)]
mod tests {
    use super::{Path, cover, cover_with, fs, symlink, within};
    use std::io::{Read as _, Write as _};
    use std::process::{Command, Stdio};

    #[test]
    fn as_root_a_node_keeps_its_file_when_the_machine_replaces_its_own() {
        let root = tempfile::tempdir().unwrap();
        let replace = |name: &str, text: &str| {
            fs::write(root.path().join("new"), text).unwrap();
            fs::rename(root.path().join("new"), root.path().join(name)).unwrap();
        };
        fs::create_dir_all(root.path().join("etc/ssl")).unwrap();
        let files = ["own", "etc/resolv.conf", "etc/hosts", "etc/ssl/ca"];
        for name in files {
            replace(name, "old ");
        }
        let script = "mount --make-rshared /; echo; read -r _; cd $0/etc; cat resolv.conf hosts ssl/ca";
        let mut node = Command::new("unshare");
        node.args(["--mount", "--propagation=slave", "sh", "-ec", script])
            .arg(root.path());
        let mut node = node.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        node.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        let namespace = format!("/proc/{}/ns/mnt", node.id());
        let path = root.path().join("etc/resolv.conf");
        let linked = within(Path::new(&namespace), || {
            cover(&root.path().join("etc"), ".host", |entry| entry != path)?;
            Ok(symlink(root.path().join("own"), &path)?)
        });
        assert!(!path.is_symlink());
        for name in files {
            replace(name, &format!("{name} "));
        }
        node.stdin.take().unwrap().write_all(b"\n").unwrap();
        let seen = node.wait_with_output().unwrap().stdout;
        linked.unwrap();
        assert_eq!(String::from_utf8_lossy(&seen), "own etc/hosts etc/ssl/ca ");
    }

    #[test]
    fn as_root_a_nodes_own_links_last_and_the_others_follow_the_machine() {
        let root = tempfile::tempdir().unwrap();
        let [etc, lasting] = ["etc", "lasting"].map(|name| root.path().join(name));
        let link = |target: &str, path: &Path| {
            disk::remove_file(path).unwrap();
            symlink(target, path).unwrap();
        };
        let start_node = || {
            let mut node = Command::new("unshare");
            node.args(["--mount", "--propagation=private", "sh", "-c", "echo; read -r _"]);
            let mut node = node.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
            node.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
            let namespace = format!("/proc/{}/ns/mnt", node.id());
            let covered = within(Path::new(&namespace), || {
                cover_with(Some(&lasting), &etc, ".host", |_| true)
            });
            // Waiting closes the input, which ends the script.
            node.wait().unwrap();
            covered.unwrap();
        };
        fs::create_dir(&etc).unwrap();
        for name in ["file", "becomes-link"] {
            fs::write(etc.join(name), "").unwrap();
        }
        for name in ["link", "moves"] {
            link("first", &etc.join(name));
        }
        start_node();

        for name in ["file", "link", "later"] {
            link("nodes", &lasting.join(name));
        }
        for name in ["link", "moves", "becomes-link", "later"] {
            link("second", &etc.join(name));
        }
        for _ in 0..2 {
            start_node();
            for (name, target) in [
                ("file", "nodes"),
                ("link", "nodes"),
                ("later", "nodes"),
                ("moves", "second"),
                ("becomes-link", "second"),
            ] {
                assert_eq!(
                    lasting.join(name).read_link().unwrap(),
                    Path::new(target),
                    "{name}"
                );
            }
        }
    }
}
