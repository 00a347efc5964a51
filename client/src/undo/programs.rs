//! Tells what running programs have written from what people and their deployment tools have.
//!
//! A program's write is its state, such as a database's leader lock. Taking it back deceives the program.

use super::case::{Case, Extent, Role};
use apiserver_core::history::Entry;

/// How the field managers of deployment tools begin, in lower case. Pipelines run them as service accounts.
const TOOLS: [&str; 16] = [
    "kubectl",
    "helm",
    "kustomize",
    "argocd",
    "flux",
    "fleet",
    "kapp",
    "terraform",
    "pulumi",
    "skaffold",
    "spinnaker",
    "werf",
    "k9s",
    "dashboard",
    "headlamp",
    "trireme",
];

/// With these commands, a script keeps its state rather than deploys something.
const SCRIPTED: [&str; 5] = ["annotate", "create", "label", "patch", "replace"];

/// Who has changed an object since the point of return, apart from the control plane.
#[derive(Debug, PartialEq, Eq)]
pub enum Writers<'a> {
    People,
    /// Only programs have, the last of which is this one.
    Programs(&'a str),
    Both(&'a str),
}

/// An undo of one change, or of an object that the user has named, does what it is asked whoever wrote it.
pub fn writers(case: &Case) -> Writers<'_> {
    let mut writes = case.story.iter().filter(|entry| !entry.derived);
    let program = writes.clone().rfind(|entry| is_of_program(entry));
    match program.filter(|_| matches!(case.extent, Extent::Whole) && case.role != Role::Named) {
        None => Writers::People,
        Some(last) if writes.all(is_of_program) => Writers::Programs(&last.change.user),
        Some(last) => Writers::Both(&last.change.user),
    }
}

fn is_of_program(entry: &Entry) -> bool {
    let is_tool = |manager: &String| {
        let is_scripted = manager
            .strip_prefix("kubectl-")
            .is_some_and(|verb| SCRIPTED.contains(&verb));
        !is_scripted && TOOLS.iter().any(|tool| manager.to_lowercase().starts_with(tool))
    };
    entry.change.user.starts_with("system:serviceaccount:") && !entry.change.managers.iter().any(is_tool)
}
