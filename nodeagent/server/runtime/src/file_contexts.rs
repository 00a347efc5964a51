//! Gives the node's paths the SELinux labels that the policy has for those of containerd and a kubelet.
//! The reference policy confines the runtime, and denies it files with other labels.
//!
//! - Each path becomes equivalent to a standard one, as with `semanage fcontext --add --equal`. So Trireme needs
//!   no policy of its own, and a relabelling of the machine keeps the labels.
//! - Directories are labelled before anything is created in them, and their contents inherit the type. They
//!   aren't walked, because they may have mounts of the machine's files.

use nodeagent_server_host::config::{NetworkPlugin, NodeAgentConfig};
use nodeagent_server_host::host::Cgroups;
use nodeagent_server_host::host::network::tools;
use nodeagent_server_host::{programs, se_linux};
use std::path::{Path, PathBuf};
use std::{fs, io};
use tokio::process::Command;

const BUNDLED_HELPERS: &str = "lib/trireme/bin";
/// The ends of the paths of directories whose programs Debian's policy labels as libraries, which a runtime
/// may not run.
const MISLABELLED: [&str; 2] = ["/usr/lib/cni", BUNDLED_HELPERS];

/// A directory of the node, and the standard one whose labels it gets.
type Equivalence = (PathBuf, PathBuf);

/// Removes the node's equivalences from the machine's configuration.
pub(crate) fn remove(config: &NodeAgentConfig) -> io::Result<()> {
    if !se_linux::is_enabled() || Cgroups::is_rootless() {
        return Ok(());
    }
    let all = [directories(config), program_directories(config, true)].concat();
    edit(|text| without(text, &resolved(all)))
}

/// Labels the node's directories and programs. `with_bundle` includes the bundled containerd.
pub(crate) async fn label(config: &NodeAgentConfig, with_bundle: bool) -> io::Result<()> {
    let directories = directories(config);
    for (own, _) in &directories {
        fs::create_dir_all(own)?;
    }
    let directories = resolved(directories);
    let programs = resolved(program_directories(config, with_bundle));
    let recorded = edit(|text| with(&with(text, &directories), &programs));
    for (flags, paths) in [(None, directories), (Some("-R"), programs)] {
        if !paths.is_empty() {
            let mut command = Command::new("restorecon");
            command.args(flags).args(paths.iter().map(|(own, _)| own));
            tools::run_command(&mut command, "").await?.checked()?;
        }
    }
    recorded
}

/// Returns the directories that the runtime uses.
fn directories(config: &NodeAgentConfig) -> Vec<Equivalence> {
    let mut all = vec![
        (config.run_dir.clone(), "/run/containerd".into()),
        (config.pods_dir(), "/var/lib/kubelet/pods".into()),
        (config.kubelet_dir.join("pods"), "/var/lib/kubelet/pods".into()),
        (config.volumes_dir(), "/opt/local-path-provisioner".into()),
        (config.logs_dir.join("pods"), "/var/log/pods".into()),
        (config.logs_dir.join("containers"), "/var/log/containers".into()),
    ];
    if config.external_runtime.is_none() {
        all.push((config.runtime_dir(), "/var/lib/containerd".into()));
        let shared = config.containerd.shared_cni.as_ref();
        if let Some(own) = config.network_plugin.as_ref().or(shared) {
            let standard = NetworkPlugin::default();
            all.push((own.conf_dir.clone(), standard.conf_dir));
            all.push((own.bin_dir.clone(), standard.bin_dir));
        }
    }
    all
}

/// Returns the directories with programs of the private containerd that policies don't know.
fn program_directories(config: &NodeAgentConfig, with_bundle: bool) -> Vec<Equivalence> {
    if config.external_runtime.is_some() {
        return Vec::new();
    }
    let used = [
        programs::find(&config.containerd.program.to_string_lossy()),
        programs::find("runc"),
        programs::find_plugin("host-local"),
    ];
    directories_of(used.into_iter().flatten(), with_bundle)
}

fn directories_of(programs: impl IntoIterator<Item = PathBuf>, with_bundle: bool) -> Vec<Equivalence> {
    let for_program = |program: PathBuf| {
        let directory = program.canonicalize().ok()?.parent()?.to_owned();
        if directory.ends_with(programs::BUNDLED_RUNTIME) {
            return with_bundle.then(|| (directory, "/usr/bin".into()));
        }
        // As in `/usr/bin`, the scripts `nft` and `ip` would get domains in which they can't start their programs.
        let is_mislabelled = MISLABELLED.iter().any(|end| directory.ends_with(end));
        is_mislabelled.then(|| (directory, "/usr/libexec/cni".into()))
    };
    programs.into_iter().filter_map(for_program).collect()
}

/// Follows links, because labels are looked up by a file's real path.
fn resolved(mut all: Vec<Equivalence>) -> Vec<Equivalence> {
    for (own, _) in &mut all {
        if let Ok(real) = own.canonicalize() {
            *own = real;
        }
    }
    all
}

/// Changes the policy's file of local equivalences. `semanage` keeps them in the same file.
fn edit(change: impl FnOnce(&str) -> String) -> io::Result<()> {
    let Some(contexts) = se_linux::contexts_directory(Path::new("/"))? else {
        return Ok(());
    };
    let file = contexts.join("files/file_contexts.subs");
    let old = String::from_utf8(disk::read(&file)?.unwrap_or_default()).map_err(io::Error::other)?;
    let new = change(&old);
    if new == old {
        return Ok(());
    }
    disk::write(&file, new.as_bytes(), 0o644)
}

/// Returns `None` if the path needs no line, or can't have one. The format has no quoting, and a directory
/// such as `/run` isn't the node's alone.
fn line_of((own, standard): &Equivalence) -> Option<String> {
    let text = own.to_str().filter(|text| !text.contains(char::is_whitespace))?;
    (own != standard && own.components().count() > 2).then(|| format!("{text} {}", standard.display()))
}

/// Adds the lines that are missing. An operator's line for the same path wins.
fn with(text: &str, all: &[Equivalence]) -> String {
    let mut text = text.to_owned();
    for line in all.iter().filter_map(line_of) {
        let path = line.split_whitespace().next();
        if text.lines().any(|old| old.split_whitespace().next() == path) {
            continue;
        }
        if !text.is_empty() && !text.ends_with('\n') {
            text.push('\n');
        }
        text.push_str(&line);
        text.push('\n');
    }
    text
}

fn without(text: &str, all: &[Equivalence]) -> String {
    let own: Vec<String> = all.iter().filter_map(line_of).collect();
    text.split_inclusive('\n')
        .filter(|line| !own.iter().any(|own| own == line.trim_end()) && !is_of_bundle(line))
        .collect()
}

/// Whether the line is for bundled programs, which the node may have used before the machine got its own.
fn is_of_bundle(line: &str) -> bool {
    let path = line.split_whitespace().next().map(Path::new);
    let is_bundled =
        |path: &Path| path.ends_with(programs::BUNDLED_RUNTIME) || path.ends_with(BUNDLED_HELPERS);
    path.is_some_and(|path| path.is_absolute() && is_bundled(path))
}

#[cfg(test)]
mod tests {
    use super::{NetworkPlugin, NodeAgentConfig, directories, directories_of, fs, with, without};
    use nodeagent_server_host::config::ExternalRuntime;
    use std::os::unix::fs::symlink;

    fn config() -> NodeAgentConfig {
        let mut config = NodeAgentConfig::new("n", [10, 0, 0, 1].into(), "/d".into(), "/run/r".into());
        config.logs_dir = "/var/log".into();
        config.containerd.shared_cni = Some(NetworkPlugin::default());
        config
    }

    #[test]
    fn only_paths_of_the_node_that_the_policy_lacks_get_a_line() {
        let mut config = config();
        let pod_lines = "/d/pods /var/lib/kubelet/pods\n/d/volumes /opt/local-path-provisioner\n";
        assert_eq!(
            with("", &directories(&config)),
            format!("/run/r /run/containerd\n{pod_lines}/d/containerd /var/lib/containerd\n")
        );
        config.external_runtime = Some(ExternalRuntime::new("/run/crio/crio.sock".into()));
        for run_dir in ["/run", "/run/a b"] {
            config.run_dir = run_dir.into();
            assert_eq!(with("", &directories(&config)), pod_lines);
        }
    }

    #[test]
    fn an_operators_lines_win_and_stay() {
        let all = directories(&config());
        let theirs = "# local\n/d/volumes\t/srv\n/d/pods-old /home";
        let text = with(theirs, &all);
        assert!(text.starts_with(&format!("{theirs}\n/run/r /run/containerd\n/d/pods ")));
        assert_eq!(text.matches("/d/volumes").count(), 1);
        assert_eq!(with(&text, &all), text);
        let unused = "/usr/local/lib/trireme/bin /usr/libexec/cni\n";
        assert_eq!(without(&(text + unused), &all), format!("{theirs}\n"));
    }

    #[test]
    fn only_bundled_programs_are_labelled() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        for directory in ["lib/trireme/containerd", "lib/trireme/bin", "opt/bin"] {
            fs::create_dir_all(root.join(directory)).unwrap();
            disk::write(&root.join(directory).join("program"), b"", 0o755).unwrap();
        }
        symlink("lib/trireme/containerd", root.join("link")).unwrap();
        let labelled = |directory: &str, with_bundle: bool| {
            directories_of([root.join(directory).join("program")], with_bundle).pop()
        };
        let runtime = (root.join("lib/trireme/containerd"), "/usr/bin".into());
        assert_eq!(labelled("link", true), Some(runtime));
        assert_eq!(labelled("link", false), None);
        let helpers = (root.join("lib/trireme/bin"), "/usr/libexec/cni".into());
        assert_eq!(labelled("lib/trireme/bin", false), Some(helpers));
        assert_eq!(labelled("opt/bin", true), None);
    }
}
