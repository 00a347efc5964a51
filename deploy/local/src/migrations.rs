//! What a local cluster needs because an earlier release has stored or started it.
//!
//! | what that release has left | what becomes of it |
//! |---|---|
//! | up to 0.4.0: loaded images in the profile's directory `images` | They enter the cluster's record. |
//! | before 0.4.0: add-ons' data in the host's directories | The nodes go on sharing those. |
//! | before 0.4.0: a `containerd.toml` from a node's last run | It is removed before the node starts. |
//! | before 0.4.0: running processes | Commands that change the cluster refuse, except `stop` and `delete`. |
//!
//! The files themselves show what is left to do, so no number is recorded, and a restored snapshot is converted
//! in the same way. Profiles of all formats are read as they are. A cluster that has no `server.yaml` and
//! `agent.yaml` gets them at its start, as a new one does.

use crate::profile::{Machine, Profile, Role};
use anyhow::{Context as _, ensure};
use k8s_openapi::api::core::v1::Node;
use std::path::{Path, PathBuf};
use trireme_config::flags::LOCAL_AUDIT_DIRECTORY;
use trireme_host::files;
use trireme_host::output::explain;
use trireme_host::process::{self, Processes};
use trireme_machines::access::Access;
use trireme_machines::images;

/// Fails if a release before 0.4.0 has started the cluster, and it still runs.
///
/// An upgrade to 0.4.0 has replaced the processes of such a cluster, but hasn't given it the resolver and
/// the namespaces that a start creates.
pub fn refuse_outdated_processes(
    profile: &Profile,
    has_resolver: bool,
    has_namespaces: impl Fn(&Machine) -> bool,
) -> anyhow::Result<()> {
    let processes = Processes::new(&profile.run_directory(), &profile.logs());
    let is_outdated = |machine: &Machine| {
        let lacks_namespaces = machine.has_runtime()
            && !has_namespaces(machine)
            && !process::namespace_processes(&profile.namespace_of(machine)).is_empty();
        lacks_namespaces
            || processes.find(&machine.name).is_some_and(|process| {
                let environment = std::fs::read(format!("/proc/{}/environ", process.pid));
                is_outdated_environment(&environment.unwrap_or_default()) || !has_resolver
            })
    };
    let mut machines = profile
        .all_machines()
        .filter(|machine| machine.role != Role::Simulator);
    ensure!(
        !machines.any(is_outdated),
        "a release before 0.4.0 has started cluster `{0}`, so it can't be changed while it runs; \
         run `trireme stop -p {0}`, and then `trireme up -p {0}`, which keeps all its data",
        profile.name
    );
    Ok(())
}

/// Since 0.4.0, each machine is told where its audit log goes. A process that is ending has no environment.
fn is_outdated_environment(environment: &[u8]) -> bool {
    let mut variables = environment.split(|byte| *byte == 0);
    !environment.is_empty()
        && !variables.any(|variable| variable.starts_with(LOCAL_AUDIT_DIRECTORY.as_bytes()))
}

/// Removes, as a boot would, the file from which an agent concludes that it has taken over the pods of a release
/// before 0.4.0. Call this only for a node without processes.
pub fn forget_runtime_configuration(profile: &Profile, node: &Machine) -> anyhow::Result<()> {
    files::remove(&profile.run_directory_of(node).join("containerd.toml"))
}

/// Whether the node whose files are in `root` uses the host's copy of an add-on's `directory`.
/// Releases before 0.4.0 have shared it, so the node's data may be there. Only they wrote a node's `resolv.conf`.
pub fn is_shared_with_host(root: &Path, directory: &str) -> bool {
    root.join("etc/resolv.conf").exists() && !root.join(directory.trim_start_matches('/')).exists()
}

pub fn has_unrecorded_images(profile: &Profile) -> anyhow::Result<bool> {
    Ok(!archives_by_age(&images_directory(profile))?.is_empty())
}

/// Loads the archives of the profile's directory into the running cluster, whose lock the caller holds.
///
/// Each file goes only once the cluster has it, so an interruption loses nothing. One that fails to load stays,
/// with a warning. The nodes that had it still have their own link to it.
pub async fn record_images(profile: &Profile, access: &Access, nodes: &[Node]) -> anyhow::Result<()> {
    for file in archives_by_age(&images_directory(profile))? {
        let loading = async { images::load(access, nodes, &std::fs::read(&file)?, |_| {}).await };
        match loading.await {
            Ok(_) => files::remove(&file)?,
            Err(error) => eprintln!(
                "warning: failed to record {}, so new nodes don't get its images: {}",
                file.display(),
                explain(&error)
            ),
        }
    }
    Ok(())
}

fn images_directory(profile: &Profile) -> PathBuf {
    profile.directory().join("images")
}

/// Returns the oldest first, because a name belongs to the archive that is loaded last.
/// Files with another ending are partial ones, which a crash has left behind.
fn archives_by_age(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut archives = Vec::new();
    for file in files::entries(directory)? {
        if file.extension().is_some_and(|extension| extension == "tar") {
            let modified = file.metadata().and_then(|found| found.modified());
            archives.push((
                modified.with_context(|| format!("failed to read {}", file.display()))?,
                file,
            ));
        }
    }
    archives.sort();
    Ok(archives.into_iter().map(|(_, file)| file).collect())
}

#[cfg(test)]
mod tests {
    use super::{LOCAL_AUDIT_DIRECTORY, archives_by_age, is_outdated_environment, is_shared_with_host};
    use std::fs::{self, File};
    use std::time::{Duration, UNIX_EPOCH};

    #[test]
    fn only_a_process_that_shows_its_environment_can_be_outdated() {
        assert!(is_outdated_environment(b"TRIREME_NO_TOKENS=true\0"));
        assert!(!is_outdated_environment(
            format!("A=b\0{LOCAL_AUDIT_DIRECTORY}=/logs\0").as_bytes()
        ));
        assert!(!is_outdated_environment(b""));
    }

    #[test]
    fn archives_are_recorded_in_the_order_of_their_loads() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        for (name, hour) in [("a.tar", 3), ("b.tar", 1), ("c.partial", 2)] {
            let time = UNIX_EPOCH + Duration::from_hours(hour);
            File::create(path(name)).unwrap().set_modified(time).unwrap();
        }
        assert_eq!(
            archives_by_age(directory.path()).unwrap(),
            [path("b.tar"), path("a.tar")]
        );
    }

    #[test]
    fn a_node_shares_an_add_ons_directory_only_if_its_data_may_be_there() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        assert!(!is_shared_with_host(root, "/var/lib/calico"));
        fs::create_dir(root.join("etc")).unwrap();
        fs::write(root.join("etc/resolv.conf"), "").unwrap();
        assert!(is_shared_with_host(root, "/var/lib/calico"));
        fs::create_dir_all(root.join("var/lib/calico")).unwrap();
        assert!(!is_shared_with_host(root, "/var/lib/calico"));
    }
}
