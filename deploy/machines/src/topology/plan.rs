//! Decides how the topology changes, and which step a move of the store takes next.
//!
//! Invariants of a move:
//! - No member leaves before the destination is complete, and at least [`Move::members`] work there.
//! - No member that works leaves while another one doesn't, so each step keeps the tolerance of that many.

use super::census::{ApiServer, Census, Member};
use apiserver_server::store_health::{Move, Size, StoreKind, Topology, majority};
use trireme_config::config_file::cluster::Role;
use trireme_config::members::KnownMember;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// This server restarts with a member.
    Add(ApiServer),
    /// This member leaves. A server removes its own, and any server that of a store machine.
    Remove(Member),
    /// The store is where it should be.
    Finish,
}

/// Why a move can't begin, or has to wait.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error(
        "to tolerate as many failures as before, the store needs {needed} store machines, and has {present}; add them with `trireme join --store`"
    )]
    TooFewStoreMachines { present: usize, needed: usize },
    #[error(
        "to tolerate as many failures as before, the store needs {needed} servers, and has {present}; add them with `trireme join --server`"
    )]
    TooFewServers { present: usize, needed: usize },
    #[error(
        "{0} isn't ready; unless it is starting, start it, or run `trireme remove --server {0}` if it is lost for good"
    )]
    Down(String),
    #[error("the machines run different releases; finish the upgrade first")]
    Upgrading,
}

/// Returns the fewest members that tolerate as many failures as `members` do. Two stay two, as they are
/// two copies of the data.
pub fn equivalent(members: usize) -> usize {
    if members > 2 && members.is_multiple_of(2) {
        members - 1
    } else {
        members.max(1)
    }
}

/// Describes a cluster that has no record. `members` is empty for a third party's store.
pub fn adopt(servers: usize, members: &[KnownMember]) -> Topology {
    let store_machines = members.iter().filter(|member| member.is_dedicated()).count();
    let is_on_server = |member: &&KnownMember| member.endpoint().is_some() && !member.is_dedicated();
    let on_servers = members.iter().filter(is_on_server).count();
    // Release 0.4.0 moves the store as soon as each server has a store machine. If it has begun, that goes on.
    let is_moving = (1..servers).contains(&on_servers) && store_machines >= servers;
    Topology {
        store: if on_servers == 0 || is_moving {
            StoreKind::External
        } else {
            StoreKind::Stacked
        },
        size: Size {
            servers,
            store_machines,
        },
        moving: is_moving.then(|| Move {
            members: equivalent(servers),
        }),
    }
}

/// Raises the size to the machines that work at the same time. A dead machine doesn't count, so one that
/// joins in its place doesn't enlarge the cluster.
pub fn grown(topology: Topology, working: Size) -> Topology {
    let size = Size {
        servers: topology.size.servers.max(working.servers),
        store_machines: topology.size.store_machines.max(working.store_machines),
    };
    Topology { size, ..topology }
}

/// Lowers the size by a machine that has left on purpose. `others` are those that remain.
pub fn without_one(mut topology: Topology, role: Role, others: Size) -> Topology {
    let (wanted, remaining) = match role {
        Role::Server => (&mut topology.size.servers, others.servers),
        Role::Store => (&mut topology.size.store_machines, others.store_machines),
        Role::Node => return topology,
    };
    if *wanted > remaining {
        *wanted -= 1;
    }
    topology
}

/// Accepts the machines that the cluster has as its size. That ends a move where it is.
pub fn shrunk(census: &Census) -> Topology {
    let store = match census.stacked().next() {
        Some(_) => StoreKind::Stacked,
        None => StoreKind::External,
    };
    Topology {
        store,
        size: census.size(),
        moving: None,
    }
}

/// Returns the topology of a cluster that takes the place of the one in a backup. Its store is on its first
/// server, and it lacks the other machines.
pub fn restored(topology: Topology) -> Topology {
    let mut size = topology.size;
    let was_stacked = topology.store == StoreKind::Stacked && topology.moving.is_none();
    if !was_stacked && size.servers >= equivalent(size.store_machines) {
        size.store_machines = 0;
    }
    Topology {
        store: StoreKind::Stacked,
        size,
        moving: None,
    }
}

/// Returns the topology that moves the store to `to`. It is unchanged if the store is there, or on its way.
///
/// # Errors
/// Fails if the destination has too few machines that work.
pub fn begin(topology: Topology, to: StoreKind, census: &Census) -> Result<Topology, Obstacle> {
    if topology.store == to && (topology.moving.is_some() || has_arrived(to, census)) {
        return Ok(topology);
    }
    if census.releases.len() > 1 {
        return Err(Obstacle::Upgrading);
    }
    // The size counts too, so a cluster that has lost a machine doesn't settle for less by moving.
    let size = grown(topology, census.size()).size;
    let members = match (topology.moving, to) {
        // The way back restores what there was before, which may be less than the destination had.
        (Some(reversed), _) => reversed.members,
        (None, StoreKind::External) => equivalent(size.servers),
        (None, StoreKind::Stacked) => equivalent(size.store_machines),
    };
    check_destination(to, members, census)?;
    Ok(Topology {
        store: to,
        size: grown(topology, census.working()).size,
        moving: Some(Move { members }),
    })
}

/// Returns the next step of a move to `to`.
///
/// # Errors
/// Says what the move waits for.
pub fn next(to: StoreKind, order: Move, census: &Census) -> Result<Step, Obstacle> {
    if has_arrived(to, census) {
        return Ok(Step::Finish);
    }
    let down = || census.members.iter().filter(|member| !member.works);
    let waits_for = |member: &Member| Obstacle::Down(member.name.clone());
    if to == StoreKind::Stacked
        && let Some(server) = without_member(census).min_by_key(|server| (!server.works, &server.name))
    {
        // As in etcd, the members that work must be a quorum of the enlarged store.
        let working = census.members.len() - down().count();
        let has_room = working >= majority(census.members.len() + 1);
        return match down().find(|member| !member.is_dedicated() || !has_room) {
            Some(member) => Err(waits_for(member)),
            None if !server.works => Err(Obstacle::Down(server.name.clone())),
            None => Ok(Step::Add(server.clone())),
        };
    }
    check_destination(to, order.members, census)?;
    // A dead store machine can simply go. A server must see its member leave, or it wouldn't start again.
    // So it has to work itself, even to take back a member that has never started.
    let may_go = |member: &&Member| match to {
        StoreKind::Stacked => member.is_dedicated(),
        StoreKind::External => {
            let mut working = census.servers.iter().filter(|server| server.works);
            !member.has_started && working.any(|server| server.address == member.address)
        }
    };
    if let Some(member) = down().find(|member| !may_go(member)) {
        return Err(waits_for(member));
    }
    let leaving =
        (census.members.iter()).filter(|member| member.is_dedicated() == (to == StoreKind::Stacked));
    let first = leaving.max_by_key(|member| (!member.works, &member.name));
    Ok(first.map_or(Step::Finish, |member| Step::Remove(member.clone())))
}

/// Returns the topology after the last step of a move.
pub fn finished(mut topology: Topology) -> Topology {
    if topology.store == StoreKind::Stacked {
        topology.size.store_machines = 0;
    }
    topology.moving = None;
    topology
}

fn has_arrived(to: StoreKind, census: &Census) -> bool {
    match to {
        StoreKind::External => census.stacked().next().is_none(),
        StoreKind::Stacked => census.dedicated().next().is_none() && without_member(census).next().is_none(),
    }
}

fn without_member(census: &Census) -> impl Iterator<Item = &ApiServer> {
    (census.servers.iter()).filter(|server| census.member_at(&server.address).is_none())
}

/// Checks that the destination has `needed` machines, and that all of its machines work.
fn check_destination(to: StoreKind, needed: usize, census: &Census) -> Result<(), Obstacle> {
    let size = census.size();
    let down = match to {
        StoreKind::External if size.store_machines < needed => {
            let present = size.store_machines;
            return Err(Obstacle::TooFewStoreMachines { present, needed });
        }
        StoreKind::Stacked if size.servers < needed => {
            let present = size.servers;
            return Err(Obstacle::TooFewServers { present, needed });
        }
        StoreKind::External => census
            .dedicated()
            .find(|member| !member.works)
            .map(|member| &member.name),
        StoreKind::Stacked => census
            .servers
            .iter()
            .find(|server| !server.works)
            .map(|server| &server.name),
    };
    down.map_or(Ok(()), |name| Err(Obstacle::Down(name.clone())))
}
