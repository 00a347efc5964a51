//! Decides whether a command runs in an enclosure.

use super::invocation::Invocation;
use super::record::{Enclosure, Engine, Kind};
use crate::cli::minikube::Driver;
use crate::profile::{self, Profile};
use crate::simulated;
use anyhow::{bail, ensure};
use std::path::Path;
use trireme_config::kubeconfig;
use trireme_machines::cli::DEFAULT_PROFILE;

/// The commands that need the user's desktop or container engine. They reach the cluster through the keeper.
const OUTSIDE: [&[&str]; 5] = [
    &["service"],
    &["dashboard"],
    &["kubectl"],
    &["image", "load"],
    &["image", "build"],
];

#[derive(Debug, PartialEq, Eq)]
pub enum Route {
    Here,
    /// The command deletes a cluster that doesn't exist, which needs no root.
    Absent(String),
    Inside {
        name: String,
        /// The enclosure to create.
        new: Option<Kind>,
    },
}

/// What has the name that a command selects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Existing {
    Nothing,
    /// The user has no such cluster, and can't tell whether root has.
    Unknown,
    Enclosed(Kind),
    /// A cluster of the machine's root, or of another driver.
    Other,
}

pub fn of(invocation: &Invocation) -> anyhow::Result<Route> {
    let current = invocation
        .is(&["chaos", "operator"])
        .then(current_cluster)
        .flatten();
    let is_server = || Path::new("/etc/trireme/admin.conf").exists();
    let Some(name) = selected(invocation, current.as_deref(), is_server) else {
        return Ok(Route::Here);
    };
    let existing = match Enclosure::find(name)? {
        Some(enclosure) => Existing::Enclosed(enclosure.record.kind),
        None if (invocation.starts() || invocation.deletes()) && is_taken(name) => Existing::Other,
        None if profile::is_hidden(name) => Existing::Unknown,
        None => Existing::Nothing,
    };
    decide(invocation, name, existing, rustix::process::geteuid().is_root())
}

/// Returns the local cluster that the command would work on from inside.
fn selected<'a>(
    invocation: &'a Invocation,
    current: Option<&'a str>,
    is_server: impl Fn() -> bool,
) -> Option<&'a str> {
    let stays = OUTSIDE.iter().any(|words| invocation.is(words));
    if !invocation.takes_profile || invocation.names_other_cluster || stays {
        return None;
    }
    // Without a name, these commands use kubectl's current cluster.
    let follows_kubectl = invocation.is(&["why"]) || invocation.is(&["chaos", "operator"]);
    let has_default = || !follows_kubectl && !invocation.names_keys && !is_server();
    let name = invocation.profile.as_deref().or(current);
    name.or_else(|| has_default().then_some(DEFAULT_PROFILE))
}

/// Returns the local cluster of kubectl's current context.
fn current_cluster() -> Option<String> {
    let selection = kubeconfig::select(None, None).ok()??;
    profile::of_context(&selection.context).map(str::to_owned)
}

fn decide(invocation: &Invocation, name: &str, existing: Existing, is_root: bool) -> anyhow::Result<Route> {
    let inside = |new| {
        let name = name.to_owned();
        Ok(Route::Inside { name, new })
    };
    let asked = match invocation.driver {
        Some(Driver::Docker) => Some(Kind::Container(Engine::Docker)),
        Some(Driver::Podman) => Some(Kind::Container(Engine::Podman)),
        Some(Driver::None) | None => (!is_root).then_some(Kind::Namespaces),
        Some(Driver::Simulated) => None,
    };
    let ways_out = format!("`trireme delete -p {name}` removes it, `-p NAME` creates another one");
    match (existing, asked) {
        (Existing::Enclosed(kind), _) => {
            ensure!(
                invocation.driver.is_none() || asked == Some(kind),
                "cluster `{name}` exists, with --driver={}; {ways_out}",
                kind.driver()
            );
            inside(None)
        }
        (Existing::Other, Some(Kind::Container(_))) => {
            bail!("cluster `{name}` exists, with another driver; {ways_out}")
        }
        (Existing::Nothing | Existing::Unknown, Some(kind)) if invocation.starts() => inside(Some(kind)),
        (Existing::Nothing, _) if invocation.deletes() && !is_root => Ok(Route::Absent(name.to_owned())),
        (Existing::Nothing | Existing::Unknown | Existing::Other, _) => Ok(Route::Here),
    }
}

/// Whether a cluster that isn't enclosed has this name.
/// A user knows root's clusters only by their kubeconfig entries.
fn is_taken(name: &str) -> bool {
    let entry = || kubeconfig::read_context(&kubeconfig::path()?, &profile::context(name));
    let is_of_root = profile::is_hidden(name) && entry().is_ok_and(|entry| crate::context::is_local(&entry));
    is_of_root || simulated::exists(name) || matches!(Profile::load(name), Ok(Some(_)))
}

#[cfg(test)]
mod tests {
    use super::{Engine, Existing, Invocation, Kind, Route, decide, selected};
    use crate::cli::Cli;
    use clap::CommandFactory as _;

    const PODMAN: Kind = Kind::Container(Engine::Podman);

    fn typed(line: &str) -> Invocation {
        let mut program = Cli::command();
        let words = ["trireme"].into_iter().chain(line.split(' '));
        let matches = program.try_get_matches_from_mut(words).expect("valid");
        Invocation::of(&program, &matches)
    }

    #[test]
    fn commands_for_other_clusters_and_for_the_desktop_stay_outside() {
        for (line, is_server, name) in [
            ("status", false, Some("trireme")),
            ("status", true, None),
            ("status -p a", true, Some("a")),
            ("status -p a --kubeconfig k", false, None),
            ("fault kill 1 -p a", false, Some("a")),
            ("image ls -p a", false, Some("a")),
            ("image load -p a f", false, None),
            ("service web", false, None),
            ("chaos operator --user u --step s", false, None),
            ("profile list", false, None),
        ] {
            assert_eq!(selected(&typed(line), None, || is_server), name, "{line}");
        }
    }

    #[test]
    fn only_a_start_creates_an_enclosure_and_none_hides_another_cluster() {
        let inside = |new| {
            let name = "a".to_owned();
            Some(Route::Inside { name, new })
        };
        for (line, existing, is_root, route) in [
            ("up", Existing::Nothing, false, inside(Some(Kind::Namespaces))),
            ("up", Existing::Nothing, true, Some(Route::Here)),
            ("up", Existing::Other, false, Some(Route::Here)),
            ("up", Existing::Enclosed(PODMAN), true, inside(None)),
            ("up", Existing::Unknown, false, inside(Some(Kind::Namespaces))),
            (
                "delete",
                Existing::Nothing,
                false,
                Some(Route::Absent("a".to_owned())),
            ),
            ("delete", Existing::Unknown, false, Some(Route::Here)),
            ("stop", Existing::Nothing, false, Some(Route::Here)),
            (
                "up --driver podman",
                Existing::Nothing,
                true,
                inside(Some(PODMAN)),
            ),
            ("up --driver podman", Existing::Other, true, None),
            ("up --driver docker", Existing::Enclosed(PODMAN), false, None),
            (
                "up --driver simulated",
                Existing::Nothing,
                false,
                Some(Route::Here),
            ),
        ] {
            assert_eq!(decide(&typed(line), "a", existing, is_root).ok(), route, "{line}");
        }
    }
}
