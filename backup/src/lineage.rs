//! Decides which store in a bucket has a cluster's latest state. Times only order the stores of one cluster.

use jiff::Timestamp;
use serde::Serialize;
use trireme_formats::identity::{Identity, Relation};
use trireme_host::output::table;

/// A time in which one store wrote to the bucket.
#[derive(Debug, Clone, Serialize)]
pub struct Period {
    pub cluster: Option<Identity>,
    #[serde(serialize_with = "hexadecimal")]
    pub store: u64,
    pub from: Timestamp,
    pub to: Timestamp,
}

/// Only the user knows which state is wanted.
#[derive(Debug, thiserror::Error)]
pub enum Ambiguous {
    #[error("the backups there aren't known to be of one cluster; choose a cluster or a store with --cluster-id:\n{}", describe(.0))]
    Clusters(Vec<Period>),
    #[error("several stores of the cluster wrote there at the same time; choose a store with --cluster-id:\n{}", describe(.0))]
    Stores(Vec<Period>),
}

impl Period {
    fn is_related_to(&self, other: &Self) -> bool {
        let both = self.cluster.as_ref().zip(other.cluster.as_ref());
        self.store == other.store
            || both.is_some_and(|(own, other)| own.id == other.id)
            || self.succeeds(other)
    }

    /// Whether it was restored in the place of `other`.
    fn succeeds(&self, other: &Self) -> bool {
        self.cluster.as_ref().is_some_and(|Identity { id, ancestors }| {
            ancestors
                .iter()
                .any(|past| past.id == *id && past.store == Some(other.store))
        })
    }

    /// Former servers may go on for a while after a restore. If they outlive it, it may have been a mistake.
    fn replaces(&self, other: &Self) -> bool {
        if self.succeeds(other) {
            other.to <= self.to
        } else {
            other.to < self.from && !other.succeeds(self)
        }
    }
}

/// Returns the store that has replaced all others by the time `at`. Each store has one of the `periods`.
pub fn choose(periods: &[Period], at: Timestamp) -> Result<u64, Ambiguous> {
    if !periods
        .iter()
        .any(|one| periods.iter().all(|other| one.is_related_to(other)))
    {
        return Err(Ambiguous::Clusters(periods.to_vec()));
    }
    let begun = || periods.iter().filter(|period| period.from <= at);
    let last = begun().find(|one| begun().all(|other| one.store == other.store || one.replaces(other)));
    last.map(|period| period.store)
        .ok_or_else(|| Ambiguous::Stores(periods.to_vec()))
}

/// Returns a table, with the oldest period first.
pub fn describe(periods: &[Period]) -> String {
    let mut periods: Vec<_> = periods.iter().collect();
    periods.sort_by_key(|period| period.from);
    let rows = periods.into_iter().map(
        |Period {
             cluster,
             store,
             from,
             to,
         }| {
            let [id, origin] = columns(cluster.as_ref());
            [
                id,
                format!("{store:016x}"),
                from.to_string(),
                to.to_string(),
                origin,
            ]
        },
    );
    table(["CLUSTER", "STORE", "FROM", "TO", "ORIGIN"], rows)
        .trim_end()
        .to_owned()
}

/// Returns a cluster's id, and its last restore.
pub fn columns(identity: Option<&Identity>) -> [String; 2] {
    let id = identity.map_or("unknown".to_owned(), |identity| identity.id.to_string());
    let origin = identity
        .and_then(|identity| identity.ancestors.first())
        .map(|parent| match (parent.relation, parent.store) {
            (Relation::Copy, _) => format!("copied from cluster {} at {:.0}", parent.id, parent.time),
            (Relation::Successor, Some(store)) => {
                format!("restored at {:.0} from store {store:016x}", parent.time)
            }
            (Relation::Successor, None) => format!("restored at {:.0}", parent.time),
        });
    [id, origin.unwrap_or_else(|| "-".to_owned())]
}

fn hexadecimal<S: serde::Serializer>(id: &u64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&format_args!("{id:016x}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use trireme_formats::identity::ClusterId;

    #[test]
    fn only_a_store_of_the_same_cluster_replaces_another() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let new = |id| Identity {
            id: ClusterId(id),
            ancestors: Vec::new(),
        };
        let restored =
            |relation| Some(new(7).restored(relation, Some(1), at(0), &support::Random::from_os()));
        let original = Period {
            cluster: Some(new(7)),
            store: 1,
            from: at(20),
            to: at(50),
        };
        for (case, cluster, from, to, wanted, expected) in [
            ("a later stranger", Some(new(8)), 60, 90, 99, None),
            ("before that stranger", Some(new(8)), 60, 90, 55, None),
            ("an unknown writer", None, 60, 90, 99, None),
            ("a later copy", restored(Relation::Copy), 60, 90, 99, None),
            ("a quorum reset", Some(new(7)), 60, 90, 99, Some(2)),
            ("before that reset", Some(new(7)), 60, 90, 55, Some(1)),
            ("an earlier release's copy", Some(new(7)), 40, 90, 99, None),
            ("a successor", restored(Relation::Successor), 40, 90, 99, Some(2)),
            (
                "an abandoned one",
                restored(Relation::Successor),
                30,
                40,
                99,
                None,
            ),
            ("a wrong clock", restored(Relation::Successor), 1, 9, 99, None),
        ] {
            let other = Period {
                cluster,
                store: 2,
                from: at(from),
                to: at(to),
            };
            assert_eq!(
                choose(&[original.clone(), other], at(wanted)).ok(),
                expected,
                "{case}"
            );
        }
    }
}
