//! Checks that the required programs are installed and recent enough.

use super::finding::{Check, Finding};
use super::{Node, Subject};
use nodeagent_server::host_trials::distribution;
use nodeagent_server::programs::{Need, Program, missing};
use std::path::Path;
use trireme_config::flags::Cni;
use trireme_host::command;

pub use nodeagent_server::programs::{Version, find};

const PROGRAMS: Check = Check("programs");

/// openSUSE has the second.
const PROTOCOLS: [&str; 2] = ["/etc/protocols", "/usr/etc/protocols"];
/// The oldest kubectl version that the tests use.
const KUBECTL: Version = Version(1, 32, 0);
const GET_KUBECTL: &str =
    "install kubectl 1.36 as https://kubernetes.io/docs/tasks/tools/ describes; that of Debian 12 is 1.20";

pub fn examine(subject: &Subject) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some(node) = &subject.node {
        findings.push(for_node(node));
        if !PROTOCOLS.iter().any(|file| Path::new(file).exists()) {
            let problem = "/etc/protocols is missing, so nft can't look up the names of protocols";
            findings.push(PROGRAMS.warning(problem, distribution().installation(&["netbase"])));
        }
        if subject
            .network
            .as_ref()
            .is_none_or(|network| network.cni.is_built_in())
            && let Some(warning) = node.runtime.lack_of_addresses()
        {
            findings.push(Check("runtime").warning(warning, "lower --max-pods"));
        }
    }
    let is_encrypted = subject
        .network
        .as_ref()
        .is_some_and(|network| network.cni == Cni::Wireguard);
    if is_encrypted && (subject.node.is_some() || !subject.listen.is_empty()) {
        findings.push(judge(&missing(&[Need::Encryption])));
    }
    // Only check kubectl on servers, where administrators use it.
    if !subject.listen.is_empty() {
        findings.push(kubectl());
    }
    findings
}

pub fn for_node(node: &Node) -> Finding {
    judge(&missing(&node.runtime.needs()))
}

pub fn for_local_clusters() -> Finding {
    judge(&missing(&[
        Need::Always,
        Need::OwnRuntime,
        Need::Plugin,
        Need::LocalCluster,
    ]))
}

pub fn kubectl() -> Finding {
    let check = Check("kubectl");
    if find("kubectl").is_none() {
        return check.warning("kubectl isn't on the PATH", GET_KUBECTL);
    }
    // Google's kubectl asks the current context's server for its version even with `--client`, and waits for
    // seconds if that cluster is stopped. A context that doesn't exist has no server.
    let args = ["version", "--client", "--context=trireme:none"];
    for_kubectl(version("kubectl", &args))
}

/// Runs a program and returns its standard output, or `None` if it is missing or fails.
pub fn output(program: &str, args: &[&str]) -> Option<String> {
    command::run(find(program)?.to_str()?, args).ok()
}

pub fn version(program: &str, args: &[&str]) -> Option<Version> {
    Version::find(&output(program, args)?)
}

fn judge(missing: &[&Program]) -> Finding {
    if missing.is_empty() {
        return PROGRAMS.ok("all that nodes need are installed");
    }
    let names = missing
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(", ");
    let repair =
        distribution().installation(&missing.iter().map(|program| program.package).collect::<Vec<_>>());
    match missing
        .iter()
        .map(|program| program.loss)
        .collect::<Option<Vec<_>>>()
    {
        Some(losses) => PROGRAMS.warning(format!("missing: {names}; {}", losses.join("; ")), repair),
        None => PROGRAMS.error(format!("missing: {names}"), repair),
    }
}

fn for_kubectl(version: Option<Version>) -> Finding {
    let check = Check("kubectl");
    match version {
        None => check.unknown("kubectl doesn't tell its version"),
        Some(version) if version < KUBECTL => check.warning(
            format!("kubectl {version} lacks commands, and uses versions of the API that no longer exist"),
            GET_KUBECTL,
        ),
        Some(version) => check.ok(version.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Verdict;
    use super::{Need, Version, for_kubectl, judge};
    use nodeagent_server::programs::PROGRAMS;

    #[test]
    fn versions_are_judged_as_the_programs_print_them() {
        let old = r#"Client Version: version.Info{Major:"1", Minor:"20", GitVersion:"v1.20.2", GoVersion:"go1.19.6"}"#;
        assert_eq!(Version::find(old), Some(Version(1, 20, 2)));
        let new = "Client Version: v1.32.4-dispatcher\nKustomize Version: v5.5.0";
        for (finding, verdict) in [
            (for_kubectl(Version::find(old)), Verdict::Warning),
            (for_kubectl(Version::find(new)), Verdict::Ok),
            (for_kubectl(Version::find("no such flag.")), Verdict::Unknown),
        ] {
            assert_eq!(finding.verdict, verdict, "{finding}");
        }
    }

    #[test]
    fn one_command_installs_all_that_is_missing() {
        let missing: Vec<_> = PROGRAMS
            .iter()
            .filter(|program| program.need == Need::OwnRuntime)
            .collect();
        let finding = judge(&missing);
        assert_eq!(
            (finding.verdict, &*finding.message),
            (Verdict::Error, "missing: containerd, runc")
        );
        assert!(finding.repair.expect("a repair").contains("containerd"));
    }

    #[test]
    fn a_node_without_the_bandwidth_plugin_starts_with_a_warning() {
        let missing: Vec<_> = PROGRAMS
            .iter()
            .filter(|program| program.name == "bandwidth")
            .collect();
        assert_eq!(judge(&missing).verdict, Verdict::Warning);
    }
}
