//! Checks that the entries of an append continue the log. openraft asserts this only in debug builds, and would
//! otherwise store a log with a gap.

use proto::raftpb::{AppendRequest, LogId};

/// An entry that can't stand at its place in an append.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the entry {entry:?} can't follow {previous:?} in an append of term {term}")]
pub struct OutOfSequence {
    previous: Option<LogId>,
    entry: Option<LogId>,
    term: u64,
}

/// # Errors
/// When an entry doesn't have the next index, or its term is before its predecessor's or after the leader's.
pub fn check_sequence(append: &AppendRequest) -> Result<(), OutOfSequence> {
    let term = append.vote.and_then(|vote| vote.leader).unwrap_or_default().term;
    let mut previous = append.previous;
    for entry in append.entries.iter().map(|entry| entry.id) {
        let next_index = previous.map_or(Some(0), |id| id.index.checked_add(1));
        let terms = previous.map_or(0, |id| id.term)..=term;
        if !entry.is_some_and(|id| Some(id.index) == next_index && terms.contains(&id.term)) {
            return Err(OutOfSequence {
                previous,
                entry,
                term,
            });
        }
        previous = entry;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::check_sequence;
    use proto::raftpb::{AppendRequest, Entry, LeaderId, LogId, Vote};

    /// Whether the leader of term 3 may send these entries, each given by its term and index.
    fn is_accepted(previous: Option<(u64, u64)>, entries: &[(u64, u64)]) -> bool {
        let id = |(term, index)| LogId { term, index };
        let entry = |at: &(u64, u64)| Entry {
            id: Some(id(*at)),
            payload: None,
        };
        let append = AppendRequest {
            vote: Some(Vote {
                leader: Some(LeaderId { term: 3, node: 1 }),
                committed: true,
            }),
            previous: previous.map(id),
            entries: entries.iter().map(entry).collect(),
            ..AppendRequest::default()
        };
        check_sequence(&append).is_ok()
    }

    #[test]
    fn entries_that_continue_the_log_are_accepted() {
        assert!(is_accepted(Some((2, 7)), &[]));
        assert!(is_accepted(Some((2, 7)), &[(2, 8), (3, 9)]));
        assert!(is_accepted(None, &[(0, 0), (1, 1)]));
    }

    #[test]
    fn gaps_repetitions_and_impossible_terms_are_refused() {
        assert!(!is_accepted(None, &[(1, 1)]));
        assert!(!is_accepted(Some((2, 7)), &[(2, 9)]));
        assert!(!is_accepted(Some((2, 7)), &[(2, 8), (2, 8)]));
        assert!(!is_accepted(Some((2, 7)), &[(1, 8)]));
        assert!(!is_accepted(Some((2, 7)), &[(4, 8)]));
        assert!(!is_accepted(Some((2, u64::MAX)), &[(2, 0)]));
    }
}
