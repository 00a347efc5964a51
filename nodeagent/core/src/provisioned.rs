//! The rules for the directories of provisioned volumes: when one may be deleted, and how long it is then kept.
//!
//! A directory's name says what it is, so each step is one atomic rename within the volumes directory:
//! `pvc-UID`, then `.deleted-NUMBER-pvc-UID`, then `.removing-pvc-UID`. Only the second name leads back.
//!
//! Data must outlive a mistake. So the agent reads the PersistentVolume itself before it deletes a directory, and
//! then keeps the directory for a while.

use crate::settings::{Headroom, Signal, Thresholds};
use k8s_openapi::api::core::v1::PersistentVolume;
use kuberules::folder_volumes::NODE;
use std::fmt;

const DELETED: &str = ".deleted-";
const REMOVING: &str = ".removing-";
/// Deleted volumes give way this far ahead of an eviction threshold, or a twentieth of a small disk.
const MARGIN_BYTES: i64 = 1 << 30;

/// An entry of the volumes directory that is the agent's own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry {
    Live(String),
    Kept(Kept),
    /// Some of its files may be gone.
    Removing(String),
}

/// The directory of a deleted volume. The oldest sorts first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Kept {
    /// The Unix time of the deletion, unless the clock had gone back. It orders, and doesn't tell the age.
    number: u64,
    pub volume: String,
}

impl Entry {
    /// Returns `None` for a foreign name.
    pub fn parse(name: &str) -> Option<Self> {
        let volume = |name: &str| {
            let digits = name.strip_prefix("pvc-")?.replace('-', "");
            let is_uid = digits.len() == 32 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
            is_uid.then(|| name.to_owned())
        };
        if let Some(rest) = name.strip_prefix(REMOVING) {
            return volume(rest).map(Self::Removing);
        }
        let Some(rest) = name.strip_prefix(DELETED) else {
            return volume(name).map(Self::Live);
        };
        let (number, rest) = rest.split_once('-')?;
        let kept = Kept {
            number: number.parse().ok()?,
            volume: volume(rest)?,
        };
        (kept.to_string() == name).then_some(Self::Kept(kept))
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Live(volume) => f.write_str(volume),
            Self::Kept(kept) => kept.fmt(f),
            Self::Removing(volume) => write!(f, "{REMOVING}{volume}"),
        }
    }
}

impl Kept {
    /// Names a volume that is deleted after all `others`.
    pub fn after(others: &[Self], volume: &str, now_seconds: i64) -> Self {
        let later = others.iter().map(|other| other.number.saturating_add(1));
        Self {
            number: later.fold(u64::try_from(now_seconds).unwrap_or(0), u64::max),
            volume: volume.to_owned(),
        }
    }
}

impl fmt::Display for Kept {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{DELETED}{}-{}", self.number, self.volume)
    }
}

/// Whether the cluster has decided to delete this volume's directory on `node`.
pub fn is_to_be_deleted(volume: &PersistentVolume, node: &str) -> bool {
    let holder = volume.metadata.annotations.as_ref().and_then(|all| all.get(NODE));
    let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref());
    holder.is_some_and(|holder| holder == node)
        && matches!(phase, Some("Released" | "Failed"))
        && volume.spec.as_ref().is_some_and(|spec| {
            // The phase lags behind when somebody frees the volume for another claim.
            let had_claim = spec.claim_ref.as_ref().is_some_and(|claim| claim.uid.is_some());
            had_claim && spec.persistent_volume_reclaim_policy.as_deref() == Some("Delete")
        })
}

/// Whether deleted volumes must give way. They do so early, because disk pressure keeps new pods off a node for
/// minutes.
pub fn needs_room(
    signal: Signal,
    state: Headroom,
    thresholds: [&Thresholds; 2],
    reclaim: &Thresholds,
) -> bool {
    let [hard, soft] = thresholds.map(|level| level.minimum(signal, state.capacity));
    let margin = match signal {
        Signal::NodeFsInodes | Signal::ImageFsInodes => state.capacity / 100,
        _ => MARGIN_BYTES.min(state.capacity / 20),
    };
    let beyond = margin.max(reclaim.minimum(signal, state.capacity));
    state.capacity > 0 && state.available < hard.max(soft).saturating_add(beyond)
}

#[cfg(test)]
mod tests {
    use super::{Entry, Headroom, Kept, Signal, Thresholds, needs_room};

    #[test]
    fn only_the_agents_own_names_count() {
        let volume = format!("pvc-{:032}", 1);
        for prefix in ["", ".deleted-7-", ".removing-"] {
            let name = format!("{prefix}{volume}");
            assert_eq!(Entry::parse(&name).unwrap().to_string(), name);
            assert_eq!(Entry::parse(&format!("{name}.copy")), None);
            assert_eq!(Entry::parse(&format!("{prefix}photos")), None);
        }
        assert_eq!(Entry::parse(&format!(".deleted-07-{volume}")), None);
    }

    #[test]
    fn a_clock_that_goes_back_does_not_change_the_order() {
        let first = [Kept::after(&[], "b", 1000)];
        assert!(first[0] < Kept::after(&first, "a", 5));
    }

    #[test]
    fn deleted_volumes_give_way_before_any_threshold_is_met() {
        let hard = Thresholds::parse(&["nodefs.available<5Gi"]).unwrap();
        let soft = Thresholds::parse(&["nodefs.available<10Gi"]).unwrap();
        for (available, capacity, expected) in [(10, 100, true), (11, 100, false), (0, 0, false)] {
            let state = Headroom {
                available: available << 30,
                capacity: capacity << 30,
            };
            assert_eq!(
                needs_room(Signal::NodeFsSpace, state, [&hard, &soft], &Thresholds::NONE),
                expected
            );
        }
    }
}
