//! Decides whether a machine may leave. The cluster's data counts as safe only if another machine is
//! confirmed to have a copy.

use crate::cli::Leave;
use anyhow::{bail, ensure};
use std::fmt::Write as _;
use std::path::PathBuf;

const ONLY_COPY: &str =
    "this machine has the only copy of the cluster's data; use --delete-cluster to delete it";
const PERHAPS_ONLY_COPY: &str = "no other member of the store answers, so this machine may have the only copy of the \
     cluster's data. `trireme server reset-quorum` continues with it; --delete-cluster deletes it";
const ONLY_KEYS: &str = "no other server answers, so this machine may have the only copy of the cluster's keys, without \
     which the data in its store is useless; use --delete-cluster to delete them";

/// What the cluster would lose with this machine.
#[derive(Debug)]
pub enum Copies {
    /// The machine is a worker, so nothing is lost.
    Nothing,
    /// The machine is a server without a store member, so only its keys are at stake.
    OfKeys { elsewhere: bool },
    OfData {
        /// Whether this machine's data directory contains a store.
        here: bool,
        /// Whether a voting member on another machine responds.
        elsewhere: bool,
        /// Whether the saved member list includes other members.
        knows_others: bool,
        membership: Membership,
    },
}

/// Whether this machine is still a store member, according to a linearizable read of the member list.
#[derive(Debug)]
pub enum Membership {
    OneOfSeveral(u64),
    Alone,
    Gone,
    NoQuorum(String),
    Unasked,
}

/// The changes to make in the cluster when the machine leaves.
#[derive(Debug, PartialEq, Eq)]
pub struct Departure {
    /// The id of the member to remove.
    pub member: Option<u64>,
    /// Whether to remove the Node and the server's record.
    pub tells_cluster: bool,
}

impl Copies {
    /// For a machine that can't query the store, assumes the worst case: any store data here is
    /// the only copy.
    pub fn unasked(has_store: bool) -> Self {
        if !has_store {
            return Self::Nothing;
        }
        Self::OfData {
            here: true,
            elsewhere: false,
            knows_others: true,
            membership: Membership::Unasked,
        }
    }
}

/// Checks that leaving doesn't lose the cluster's data, and returns the changes to make in the cluster.
///
/// # Errors
/// Fails if the last copy could be lost and `--delete-cluster` isn't set, or the store has no quorum and
/// `--force` isn't set.
pub fn check_data(options: &Leave, copies: &Copies) -> anyhow::Result<Departure> {
    let departure = |member, tells: bool| Departure {
        member,
        tells_cluster: tells && !options.force,
    };
    let (here, elsewhere, knows_others, membership) = match copies {
        Copies::Nothing => return Ok(departure(None, true)),
        Copies::OfKeys { elsewhere } => {
            ensure!(*elsewhere || options.delete_cluster, ONLY_KEYS);
            return Ok(departure(None, *elsewhere));
        }
        Copies::OfData {
            here,
            elsewhere,
            knows_others,
            membership,
        } => (*here, *elsewhere, *knows_others, membership),
    };
    match membership {
        Membership::OneOfSeveral(id) => return Ok(departure(Some(*id), true)),
        Membership::Gone if elsewhere => return Ok(departure(None, true)),
        _ if options.delete_cluster => {}
        Membership::Alone => bail!(ONLY_COPY),
        _ if here && !elsewhere && !knows_others => bail!(ONLY_COPY),
        _ if here && !elsewhere => bail!(PERHAPS_ONLY_COPY),
        Membership::NoQuorum(reason) if knows_others => bail!(
            "the store has no quorum ({reason}); start the missing servers, or if they are lost for good, run \
             `trireme server reset-quorum` where `trireme status` says. Once the store works again without this machine, \
             `trireme leave --force` leaves"
        ),
        _ => {}
    }
    Ok(departure(None, false))
}

/// # Errors
/// Fails if the node has volumes, and neither `--keep-volumes` nor `--delete-volumes` is set.
pub fn check_volumes(options: &Leave, volumes: &[PathBuf]) -> anyhow::Result<()> {
    if volumes.is_empty() || options.keep_volumes || options.delete_volumes {
        return Ok(());
    }
    let mut text = "this node has persistent volumes, and no other node has their contents:\n".to_owned();
    for volume in volumes {
        // Writing to a string can't fail.
        let _ = writeln!(text, "  {}", volume.display());
    }
    bail!("{text}`kubectl get pv` shows their claims. Use --keep-volumes or --delete-volumes")
}

#[cfg(test)]
mod tests {
    use super::{Copies, Membership, check_data, check_volumes};
    use crate::cli::{AnyCommand, Cli, Command as Bootstrap, Leave};
    use clap::Parser as _;

    fn leave(flags: &str) -> Leave {
        match Cli::parse_from(format!("trireme leave {flags}").split_whitespace()).command {
            AnyCommand::Bootstrap(Bootstrap::Leave(options)) => options,
            other => panic!("another command: {other:?}"),
        }
    }

    fn data(elsewhere: bool, membership: Membership) -> Copies {
        Copies::OfData {
            here: true,
            elsewhere,
            knows_others: true,
            membership,
        }
    }

    fn no_quorum() -> Membership {
        Membership::NoQuorum("no answer".to_owned())
    }

    #[test]
    fn only_delete_cluster_deletes_what_may_be_the_last_copy() {
        for copies in [
            data(false, Membership::Alone),
            // Another cluster's member, or a learner, responds at a known address.
            data(true, Membership::Alone),
            data(false, Membership::Gone),
            data(false, no_quorum()),
            data(false, Membership::Unasked),
            Copies::unasked(true),
            Copies::OfKeys { elsewhere: false },
        ] {
            for flags in ["", "--force"] {
                let rejection = check_data(&leave(flags), &copies)
                    .expect_err("refused")
                    .to_string();
                assert!(rejection.contains("only copy"), "{copies:?}: {rejection}");
            }
            let departure = check_data(&leave("--delete-cluster"), &copies).expect("allowed");
            assert_eq!((departure.member, departure.tells_cluster), (None, false));
        }
    }

    #[test]
    fn a_member_leaves_by_its_id_and_a_removed_one_needs_no_flag() {
        let departure = |copies| check_data(&leave(""), &copies).expect("allowed");
        assert_eq!(departure(data(true, Membership::OneOfSeveral(7))).member, Some(7));
        let removed = departure(data(true, Membership::Gone));
        assert_eq!((removed.member, removed.tells_cluster), (None, true));
    }

    #[test]
    fn a_minority_needs_force() {
        let rejection = check_data(&leave(""), &data(true, no_quorum())).expect_err("refused");
        assert!(rejection.to_string().contains("--force"), "{rejection}");
        let forced = check_data(&leave("--force"), &data(true, Membership::Unasked)).expect("allowed");
        assert!(!forced.tells_cluster);
    }

    #[test]
    fn volumes_are_named_unless_a_flag_decides() {
        let volumes = ["/v/pvc-1".into(), "/v/pvc-2".into()];
        for flags in ["", "--force --delete-cluster"] {
            let rejection = check_volumes(&leave(flags), &volumes)
                .expect_err("refused")
                .to_string();
            assert!(rejection.contains("  /v/pvc-1\n  /v/pvc-2\n"), "{rejection}");
        }
        for flags in ["--keep-volumes", "--delete-volumes"] {
            check_volumes(&leave(flags), &volumes).expect("allowed");
        }
    }
}
