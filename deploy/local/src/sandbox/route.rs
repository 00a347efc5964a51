//! Decides whether a command runs in a sandbox.

use crate::cli::minikube::Driver;
use crate::needs::Visit;
use crate::{context, profile, simulated};
use anyhow::{bail, ensure};
use trireme_launcher::{Engine, Kind, Sandbox};

#[derive(Debug, PartialEq, Eq)]
pub enum Route {
    Here,
    /// The command deletes a cluster that doesn't exist, which needs no root.
    Absent(String),
    Inside {
        name: String,
        /// The sandbox to create.
        new: Option<Kind>,
    },
}

/// What has the name that a command selects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Existing {
    Nothing,
    /// The user has no such cluster, and can't tell whether root has.
    Unknown,
    Sandboxed(Kind),
    /// A cluster of the machine's root, or of another driver.
    Other,
}

/// `cluster` is the local cluster that was chosen for the command.
pub fn choose(visit: Visit, cluster: Option<&str>) -> anyhow::Result<Route> {
    let Some(name) = cluster.filter(|_| visit != Visit::Outside) else {
        return Ok(Route::Here);
    };
    let existing = match Sandbox::find(name)? {
        Some(sandbox) => Existing::Sandboxed(sandbox.record.kind),
        None if (visit.starts() || visit.deletes()) && is_taken(name) => Existing::Other,
        None if profile::is_hidden(name) => Existing::Unknown,
        None => Existing::Nothing,
    };
    decide(visit, name, existing, rustix::process::geteuid().is_root())
}

fn decide(visit: Visit, name: &str, existing: Existing, is_root: bool) -> anyhow::Result<Route> {
    let inside = |new| {
        let name = name.to_owned();
        Ok(Route::Inside { name, new })
    };
    let asked = match visit.driver() {
        Some(Driver::Docker) => Some(Kind::Container(Engine::Docker)),
        Some(Driver::Podman) => Some(Kind::Container(Engine::Podman)),
        Some(Driver::None) | None => (!is_root).then_some(Kind::Namespaces),
        Some(Driver::Simulated) => None,
    };
    let ways_out = profile::ways_out(name);
    match (existing, asked) {
        (Existing::Sandboxed(kind), _) => {
            ensure!(
                visit.driver().is_none() || asked == Some(kind),
                "cluster `{name}` exists, with --driver={}; {ways_out}",
                kind.driver()
            );
            inside(None)
        }
        (Existing::Other, Some(Kind::Container(_))) => {
            bail!("cluster `{name}` exists, with another driver; {ways_out}")
        }
        (Existing::Nothing | Existing::Unknown, Some(kind)) if visit.starts() => inside(Some(kind)),
        (Existing::Nothing, _) if visit.deletes() && !is_root => Ok(Route::Absent(name.to_owned())),
        (Existing::Nothing | Existing::Unknown | Existing::Other, _) => Ok(Route::Here),
    }
}

/// Whether a cluster that isn't sandboxed has this name.
fn is_taken(name: &str) -> bool {
    simulated::exists(name) || context::is_of_root(name)
}

#[cfg(test)]
mod tests {
    use super::{Driver, Engine, Existing, Kind, Route, Visit, decide};

    const PODMAN: Kind = Kind::Container(Engine::Podman);

    #[test]
    fn only_a_start_creates_a_sandbox_and_none_hides_another_cluster() {
        let inside = |new| {
            let name = "a".to_owned();
            Some(Route::Inside { name, new })
        };
        let up = |driver| Visit::Start {
            driver,
            has_disks: false,
        };
        for (visit, existing, is_root, route) in [
            (up(None), Existing::Nothing, false, inside(Some(Kind::Namespaces))),
            (up(None), Existing::Nothing, true, Some(Route::Here)),
            (up(None), Existing::Other, false, Some(Route::Here)),
            (up(None), Existing::Sandboxed(PODMAN), true, inside(None)),
            (up(None), Existing::Unknown, false, inside(Some(Kind::Namespaces))),
            (
                Visit::Delete,
                Existing::Nothing,
                false,
                Some(Route::Absent("a".to_owned())),
            ),
            (Visit::Delete, Existing::Unknown, false, Some(Route::Here)),
            (Visit::Inside, Existing::Nothing, false, Some(Route::Here)),
            (
                up(Some(Driver::Podman)),
                Existing::Nothing,
                true,
                inside(Some(PODMAN)),
            ),
            (up(Some(Driver::Podman)), Existing::Other, true, None),
            (up(Some(Driver::Docker)), Existing::Sandboxed(PODMAN), false, None),
            (
                up(Some(Driver::Simulated)),
                Existing::Nothing,
                false,
                Some(Route::Here),
            ),
        ] {
            assert_eq!(decide(visit, "a", existing, is_root).ok(), route, "{visit:?}");
        }
    }
}
