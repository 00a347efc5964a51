//! Reads the keys and settings that a server puts into a backup.

use crate::named_files;
use std::path::{Path, PathBuf};
use trireme_backup::archive::{AGENT, Contents, SCHEDULE, SERVER, key_names};
use trireme_backup::migrations::Plan;
use trireme_config::members;
use trireme_config::saved::server_of;
use trireme_host::files;

/// Collects the backup contents of the server whose PKI directory is `keys`.
pub fn collect(keys: &Path) -> anyhow::Result<Contents> {
    let read = |name: &str| {
        let path = keys.join(name);
        let is_absent = matches!(path.try_exists(), Ok(false));
        (!is_absent).then(|| files::read(&path)).transpose()
    };
    let mut contents = Contents::begin();
    contents.about.members = members::known(keys)?;
    contents.about.schedule = Plan::read(keys)?;
    contents.server = read(SERVER)?;
    contents.agent = read(AGENT)?;
    for name in key_names() {
        contents
            .keys
            .extend(read(name)?.map(|text| (name.to_owned(), text)));
    }
    if let Some(text) = &contents.server {
        let server = server_of(text)?;
        let root = root_of(keys, &server.keys.pki);
        contents.named = named_files::collect(&server, root)?;
        if let Some(plan) = &contents.about.schedule {
            contents.named.add(SCHEDULE, &plan.key_file, root);
        }
    }
    Ok(contents)
}

/// Whether one server of one cluster has saved both. A restored copy of a server has another address.
pub fn have_same_origin(one: &Contents, other: &Contents) -> bool {
    let origin = |contents: &Contents| {
        let server = server_of(contents.server.as_ref()?).ok()?;
        Some((
            contents.keys.get("store-ca.key")?.clone(),
            server.name,
            server.address,
        ))
    };
    origin(one).is_some_and(|own| Some(own) == origin(other))
}

/// Returns the path at which this process sees a machine's `file`. See `root_of` for `keys` and `own`.
pub fn seen_from_here(file: &Path, keys: &Path, own: &Path) -> PathBuf {
    let below_root = root_of(keys, own).join(file.strip_prefix("/").unwrap_or(file));
    if below_root.exists() {
        below_root
    } else {
        file.to_owned()
    }
}

/// Whether this process is on the host of a local cluster. See `root_of` for `keys` and `own`.
pub fn is_local_machine(keys: &Path, own: &Path) -> bool {
    // A server that has no root directory of its own keeps its keys beside the cluster's profile.
    root_of(keys, own) != Path::new("/") || keys.with_file_name("profile.json").exists()
}

/// Returns the path at which this process sees a machine's root directory.
/// `keys` and `own` are the same PKI directory, as this process sees it and as that machine sees it.
fn root_of<'a>(keys: &'a Path, own: &Path) -> &'a Path {
    let below = own.strip_prefix("/").ok().filter(|below| keys.ends_with(below));
    let root = below.and_then(|below| keys.ancestors().nth(below.components().count()));
    root.unwrap_or(Path::new("/"))
}

#[cfg(test)]
mod tests {
    use super::root_of;
    use std::path::Path;

    #[test]
    fn a_machine_of_a_local_cluster_has_a_root_of_its_own() {
        let root = |keys: &'static str| root_of(Path::new(keys), Path::new("/etc/trireme"));
        assert_eq!(root("/nodes/a/root/etc/trireme"), Path::new("/nodes/a/root"));
        assert_eq!([root("/etc/trireme"), root("copy")], [Path::new("/"); 2]);
    }
}
