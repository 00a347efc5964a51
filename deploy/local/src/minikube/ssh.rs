//! Opens a shell in the network, mount and UTS namespaces of a local cluster's machine.

use super::{Ssh, named_or_first};
use crate::cluster::Cluster;
use crate::machine;
use anyhow::anyhow;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use trireme_machines::cli::LOCAL_SHELL;

/// Replaces this process with the shell or command; returns only if that fails.
///
/// # Errors
/// When there is no such machine, the cluster is stopped, or `nsenter` can't be started.
pub fn enter(options: &Ssh) -> anyhow::Result<()> {
    crate::cluster::require_root(&options.selected.profile)?;
    let cluster = Cluster::open(&options.selected.profile)?;
    let profile = &cluster.profile;
    let (name, words) = interpret(options);
    let machine = named_or_first(profile, name)?;
    cluster.ensure_started()?;
    let mut command = Command::new("nsenter");
    command.args(machine::entrance(profile, machine)).arg("--");
    if words.is_empty() {
        command.arg(std::env::var_os("SHELL").unwrap_or_else(|| "/bin/sh".into()));
    } else {
        command.args(words);
    }
    // On a machine, `trireme` must work on the cluster of that machine, not look for a local one.
    command.env_remove("TRIREME_PROFILE").env(LOCAL_SHELL, "true");
    // These variables point `ctr` at the node's containers.
    command.env("CONTAINERD_ADDRESS", cluster.runtime_socket(machine));
    command.env("CONTAINERD_NAMESPACE", "k8s.io");
    Err(anyhow!(command.exec()).context("failed to start nsenter"))
}

/// Returns the machine and the command. As in minikube, one argument may be a whole command line.
/// A single word without `--node` stays a machine, so that a mistyped name isn't run.
fn interpret(options: &Ssh) -> (Option<&str>, Vec<&str>) {
    let is_line = |text: &str| text.contains(char::is_whitespace) && !Path::new(text).is_file();
    let mut words: Vec<_> = options.command.iter().map(String::as_str).collect();
    let mut machine = options.node.as_deref();
    match options.machine.as_deref() {
        Some(first) if machine.is_some() || is_line(first) => words.insert(0, first),
        Some(name) => machine = Some(name),
        None => {}
    }
    match words[..] {
        [line] if is_line(line) => (machine, vec!["sh", "-c", line]),
        _ => (machine, words),
    }
}

#[cfg(test)]
mod tests {
    use super::{Ssh, interpret};
    use clap::{Args as _, FromArgMatches as _};

    #[test]
    fn minikubes_forms_work_beside_ours() {
        let line = "cd /tmp && ls";
        for (typed, machine, command) in [
            (&[][..], None, &[][..]),
            (&["m02"], Some("m02"), &[]),
            (&["m02", "--", "echo", "a b"], Some("m02"), &["echo", "a b"]),
            (&["-n", "m02"], Some("m02"), &[]),
            (&["-n", "m02", "hostname"], Some("m02"), &["hostname"]),
            (&["-n", "m02", line], Some("m02"), &["sh", "-c", line]),
            (&[line], None, &["sh", "-c", line]),
            (&["--", line], None, &["sh", "-c", line]),
        ] {
            let parser = Ssh::augment_args(clap::Command::new("ssh").no_binary_name(true));
            let options = Ssh::from_arg_matches(&parser.get_matches_from(typed)).expect("valid");
            assert_eq!(interpret(&options), (machine, command.to_vec()), "{typed:?}");
        }
    }
}
