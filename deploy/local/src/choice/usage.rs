//! What each command needs of a cluster. Most commands have no entry, because their flags tell it.

use super::rule::Usage;
use crate::sandbox::Invocation;

/// The first entry that a command begins with applies.
#[rustfmt::skip]
const COMMANDS: &[(Usage, &[&str])] = &[
    (Usage::User, &["why", "history", "undo", "release", "dashboard", "chaos operator"]),
    (Usage::Images, &["image list", "image rm"]),
    (Usage::Services, &["service"]),
    (Usage::Keys, &["keys list", "server list"]),
    (Usage::KeyChanges, &["keys revoke", "keys revoked", "keys unrevoke", "keys renew", "keys rotate"]),
    (Usage::Programs, &["upgrade"]),
    (Usage::Machine, &[
        "keys", "server", "remove", "backup schedule", "backup key", "init", "join", "leave", "restore", "import",
    ]),
    (Usage::Store, &["backup", "export", "apply", "store"]),
    (Usage::Switch, &["up", "start", "update-context", "kubectl"]),
];

/// Whether a flag ties the command to this machine. A token for servers, for example, carries its keys.
pub fn is_tied_to_machine(invocation: &Invocation) -> bool {
    ["for_server", "for_store", "to_kubeadm"]
        .into_iter()
        .any(|id| invocation.has(id))
}

/// `apply --schema` needs no cluster, and neither do commands that are given the place of backups.
pub fn needs_cluster(invocation: &Invocation) -> bool {
    !invocation.has("schema") && !invocation.has("place")
}

pub fn classify(invocation: &Invocation) -> Usage {
    if is_tied_to_machine(invocation) {
        return Usage::Machine;
    }
    let by_flags = if invocation.takes("kubeconfig") {
        Usage::Administrator
    } else {
        Usage::Local
    };
    listed(&invocation.needs.words).unwrap_or(by_flags)
}

pub fn listed(words: &[String]) -> Option<Usage> {
    let line = words.join(" ") + " ";
    let begins = |command: &&str| line.starts_with(&format!("{command} "));
    let (usage, _) = COMMANDS
        .iter()
        .find(|(_, commands)| commands.iter().any(begins))?;
    Some(*usage)
}
