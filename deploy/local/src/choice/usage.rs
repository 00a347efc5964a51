//! What each command needs of a cluster. Most commands have no entry, because their flags tell it.

use super::rule::Usage;
use crate::enclosure::Invocation;

/// The first entry that a command begins with applies.
#[rustfmt::skip]
const COMMANDS: &[(Usage, &[&str])] = &[
    (Usage::User, &["why", "history", "undo", "dashboard", "chaos operator"]),
    (Usage::Images, &["image list", "image rm"]),
    (Usage::Services, &["service"]),
    (Usage::Keys, &["keys list", "server list"]),
    (Usage::Programs, &["upgrade"]),
    (Usage::Machine, &[
        "keys", "server", "remove", "backup schedule", "backup key", "init", "join", "leave", "restore", "import",
    ]),
    (Usage::Store, &["backup", "export"]),
    (Usage::Switch, &["up", "start", "update-context", "kubectl"]),
];

pub fn of(invocation: &Invocation) -> Usage {
    // A token for servers or store members carries this machine's keys.
    if ["for_server", "for_store", "to_kubeadm"]
        .into_iter()
        .any(|id| invocation.has(id))
    {
        return Usage::Machine;
    }
    let by_flags = if invocation.takes("kubeconfig") {
        Usage::Administrator
    } else {
        Usage::Local
    };
    listed(&invocation.words).unwrap_or(by_flags)
}

pub fn listed(words: &[String]) -> Option<Usage> {
    let line = words.join(" ") + " ";
    let begins = |command: &&str| line.starts_with(&format!("{command} "));
    let (usage, _) = COMMANDS
        .iter()
        .find(|(_, commands)| commands.iter().any(begins))?;
    Some(*usage)
}
