//! `trireme node cp`: copies a file between this machine and nodes.
//! The arguments follow minikube's cmd/minikube/cmd/cp.go.
//!
//! A node shares most directories with this machine.
//! A file there that is meant for a node would replace one of this machine, so that needs `--force`.

use super::CopyFile;
use crate::cluster::Cluster;
use crate::machine::View;
use anyhow::{Context as _, bail, ensure};
use digest_io::IoWrapper;
use sha2::{Digest as _, Sha256};
use std::fs::File;
use std::io::Seek as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use trireme_host::files;
use trireme_host::sudo;

/// Writes standard input to the file `$0`. A new file gets the mode `$1`.
/// It and new directories get the owner `$2`, unless that is empty.
/// Another user may put a link in place of a name, so the owner goes to the open file.
const WRITE: &str = "\
    if [ -e \"$0\" ]; then exec cat > \"$0\"; fi\n\
    create() {\n\
        [ -d \"$1\" ] || create \"$(dirname \"$1\")\" \"$2\"\n\
        [ -d \"$1\" ] || { mkdir \"$1\"; [ -z \"$2\" ] || chown -h \"$2\" \"$1\"; }\n\
    }\n\
    create \"$(dirname \"$0\")\" \"$2\"\n\
    umask 077\n\
    if [ -z \"$2\" ]; then cat > \"$0\"; exec chmod \"$1\" \"$0\"; fi\n\
    set -C; exec > \"$0\"; test -f /proc/self/fd/1\n\
    cat; chmod \"$1\" /proc/self/fd/1; chown \"$2\" /proc/self/fd/1";

/// `NODE:/PATH`, or a path without a node.
#[derive(Debug, PartialEq, Eq)]
struct Place<'a> {
    node: Option<&'a str>,
    path: &'a str,
}

impl<'a> Place<'a> {
    fn parse(text: &'a str) -> anyhow::Result<Self> {
        ensure!(!text.is_empty(), "a path is empty");
        Ok(match text.split_once(':') {
            Some((node, path)) if !node.is_empty() && !node.contains('/') => {
                ensure!(
                    path.starts_with('/'),
                    "the path in `{text}` must be absolute; a file of this machine is `./{text}`"
                );
                Self {
                    node: Some(node),
                    path,
                }
            }
            _ => Self {
                node: None,
                path: text,
            },
        })
    }
}

/// # Errors
/// When the source isn't a file, a node doesn't exist, or the target can't be written.
pub fn copy(options: &CopyFile) -> anyhow::Result<()> {
    let source = Place::parse(&options.source)?;
    let target = Place::parse(&options.target)?;
    let to_first_node = source.node.is_none() && target.node.is_none();
    ensure!(
        !to_first_node || target.path.starts_with('/'),
        "the target on the node must be an absolute path, such as /data/{}",
        target.path
    );
    crate::cluster::require_root(&options.selected.profile)?;
    let cluster = Cluster::open_started(&options.selected.profile)?;
    let profile = &cluster.profile;
    let view = |node: Option<&str>| match node {
        None => Ok(View::Host),
        // In minikube, the first node has the name of the cluster.
        Some(name) if name == profile.name || name == "minikube" => View::new(
            profile,
            profile.with_runtime().next().context("the cluster has no node")?,
        ),
        Some(name) => View::new(profile, profile.known_machine(name)?),
    };
    let from = view(source.node)?;
    let to = view(target.node.or(to_first_node.then_some(profile.name.as_str())))?;

    let source_path = std::path::absolute(source.path)?;
    let found = from.stat(&source_path)?;
    let found = found.with_context(|| format!("{} doesn't exist", options.source))?;
    ensure!(
        found.is_file(),
        "{} isn't a file; `trireme node mount` shares a directory",
        options.source
    );
    let mut path = std::path::absolute(target.path)?;
    if target.path.ends_with('/') || to.stat(&path)?.is_some_and(|found| found.is_directory()) {
        path.push(source_path.file_name().context("the source has no name")?);
    }
    let replaced = to.stat(&path)?;
    ensure!(
        replaced.is_none_or(|old| old.is_file()),
        "{} exists and isn't a file",
        path.display()
    );
    if replaced == Some(found) {
        return Ok(());
    }

    // Read the whole file first, so that a failure leaves the target as it is.
    let staged: PathBuf = profile.directory().join(format!("copy-{}", std::process::id()));
    let mut content = files::nameless(&staged)?;
    from.script(
        "exec cat \"$0\"",
        &[source_path.as_os_str()],
        Stdio::null(),
        content.try_clone()?.into(),
    )?;
    let is_shared = to != View::Host && replaced.is_some() && replaced == View::Host.stat(&path)?;
    if is_shared && !options.force && !is_same(&mut content, &path)? {
        bail!(
            "{} is a file of this machine, which the nodes share; --force replaces it",
            path.display()
        );
    }
    let user = sudo::user().filter(|_| to == View::Host);
    let owner = user
        .map(|user| format!("{}:{}", user.uid, user.gid))
        .unwrap_or_default();
    let mode = format!("{:o}", found.mode & 0o777);
    content.rewind()?;
    to.script(
        WRITE,
        &[path.as_os_str(), mode.as_ref(), owner.as_ref()],
        content.into(),
        Stdio::null(),
    )
    .with_context(|| format!("failed to write {}", path.display()))
    .map(drop)
}

fn is_same(content: &mut File, path: &Path) -> std::io::Result<bool> {
    let digest = |file: &mut File| {
        let mut digest = IoWrapper(Sha256::new());
        file.rewind()?;
        std::io::copy(file, &mut digest).map(|_| digest.0.finalize())
    };
    Ok(digest(content)? == digest(&mut File::open(path)?)?)
}

#[cfg(test)]
mod tests {
    use super::{Place, Stdio, View, WRITE};
    use std::os::unix::fs::MetadataExt as _;

    #[test]
    fn new_directories_belong_to_the_owner_of_the_copy() {
        let directory = tempfile::tempdir().expect("a directory");
        let owner_of = |path: &str| directory.path().join(path).metadata().expect(path).uid();
        let own = owner_of(".");
        // Only root can give a file away.
        let user = if own == 0 { 65534 } else { own };
        let path = directory.path().join("a/../b c/d/file");
        let owner = user.to_string();
        let arguments = [path.as_os_str(), "640".as_ref(), owner.as_ref()];
        View::Host
            .script(WRITE, &arguments, Stdio::null(), Stdio::null())
            .expect("written");
        assert_eq!(
            [".", "b c", "b c/d", "b c/d/file"].map(owner_of),
            [own, user, user, user]
        );
    }

    #[test]
    fn a_node_is_named_before_an_absolute_path() {
        for (text, node, path) in [
            ("a.txt", None, "a.txt"),
            ("m02:/data/a:b", Some("m02"), "/data/a:b"),
            ("./a:/b", None, "./a:/b"),
        ] {
            assert_eq!(Place::parse(text).expect(text), Place { node, path });
        }
        assert!(Place::parse("").is_err() && Place::parse("m02:a.txt").is_err());
    }
}
