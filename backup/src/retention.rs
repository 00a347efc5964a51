//! Decides how many backups stay. It needs only their times, so a restart or another server changes nothing.

use jiff::Timestamp;
use trireme_formats::backup_policy::Policy;

/// Returns how many of the newest `backups` to keep. Each has its time and the fingerprint of its keys, and
/// the oldest comes first.
///
/// A backup that comes early with the same keys is a repair, and counts as one with the backup before it. So
/// repairs don't shorten the history. Beyond the time that the policy covers, every backup counts.
pub fn kept<K: PartialEq>(policy: &Policy, backups: &[(Timestamp, K)]) -> usize {
    let Some((newest, _)) = backups.last() else {
        return 0;
    };
    let interval = policy.interval().unwrap_or_default();
    let history = interval.saturating_mul(policy.kept().try_into().unwrap_or(u32::MAX));
    let mut counted = 1;
    let mut kept = 1;
    for ((time, keys), (next_time, next_keys)) in backups.iter().zip(&backups[1..]).rev() {
        if counted == policy.kept() {
            break;
        }
        let age_at = |later: &Timestamp| later.duration_since(*time).unsigned_abs();
        let was_repaired = keys == next_keys && age_at(next_time) < interval;
        if !was_repaired || age_at(newest) >= history {
            counted += 1;
        }
        kept += 1;
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repairs_displace_no_scheduled_backup_and_do_not_pile_up() {
        let policy = Policy {
            keep: Some(3),
            ..Policy::default()
        };
        let at = |hour: i64| Timestamp::from_second(hour * 3600).unwrap();
        let oldest_kept = |hours: &[i64]| {
            let backups: Vec<_> = hours.iter().map(|hour| (at(*hour), ())).collect();
            hours[hours.len() - kept(&policy, &backups)]
        };
        assert_eq!(oldest_kept(&[0, 6, 12, 18]), 6);
        assert_eq!(oldest_kept(&[0, 6, 12, 18, 19, 20, 21]), 6);
        assert_eq!(oldest_kept(&[6, 12, 18, 19, 20, 21, 27]), 12);
        assert_eq!(oldest_kept(&(0..=100).collect::<Vec<_>>()), 81);
        assert_eq!(kept(&policy, &[0, 1, 2, 3].map(|keys| (at(keys), keys))), 3);
    }
}
