//! Compares the members of a store that has lost its quorum, so that a repair starts from the one with the most
//! writes, and deletes none that only one of them has.

use kvstore_server::survey::{Answer, Holding, LogEnd, Stopped, ask_members, read_stopped};
use kvstore_server::{ClusterId, ClusterPeer};
use std::path::Path;
use support::Env;
use trireme_config::configuration;
use trireme_config::flags::Server;
use trireme_config::members;
use trireme_config::saved::saved_server;

/// This machine's stopped member, and what the other members have answered.
pub struct Survivors {
    pub own: Stopped,
    others: Vec<(String, Answer)>,
}

/// Why the quorum must not be reset on this machine.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Objection {
    #[error(
        "{name} has writes that this member lacks: its log ends with {theirs}, and this one with {own}. Run \
         `trireme server reset-quorum` on {name} instead. Only if its data is damaged, stop it and repeat the command here"
    )]
    Ahead {
        name: String,
        theirs: LogEnd,
        own: LogEnd,
    },
    #[error(
        "{name} responds, but doesn't tell how many writes it has. Repeat the command once it has started, or stop it to \
         go on without its writes"
    )]
    Unknown { name: String },
    #[error(
        "the store was already recovered on {name}, as cluster {cluster}, and may have taken writes since. Join this \
         machine to it. If that recovery was a mistake, save a backup there, stop it, and repeat the command here"
    )]
    Recovered { name: String, cluster: ClusterId },
}

impl Survivors {
    /// Reads the store of the stopped `server`, and asks all other members that it or they know.
    ///
    /// # Errors
    /// Fails if the server is running, or its store is missing or damaged.
    pub async fn survey(env: &Env, server: &Server) -> anyhow::Result<Self> {
        let config = configuration::member(server)?;
        let own = read_stopped(&config)?;
        let mut listed = own.holding.members.clone();
        listed.extend(saved_members(server)?);
        let answers = ask_members(&config, env, Some(own.holding.cluster), listed).await;
        // Another machine may have taken this one's address, so only silence there is left out.
        let others = answers.into_iter().filter(|(member, answer)| {
            *answer != Answer::Silent || !member.peer_urls.contains(&server.peer_url())
        });
        Ok(Self {
            own,
            others: others.map(by_name).collect(),
        })
    }

    /// Checks that a reset here keeps every write of the members that have answered.
    pub fn check_reset(&self) -> Result<(), Objection> {
        let own = &self.own.holding;
        for (name, other) in holdings(&self.others) {
            let name = name.to_owned();
            if other.cluster != own.cluster && other.recovered_at > own.recovered_at {
                let cluster = other.cluster;
                return Err(Objection::Recovered { name, cluster });
            }
            if other.cluster == own.cluster && other.log_end.is_none() {
                return Err(Objection::Unknown { name });
            }
        }
        match (most_complete(&self.others, own.cluster), own.log_end) {
            (Some((name, theirs)), Some(own)) if theirs > own => Err(Objection::Ahead {
                name: name.to_owned(),
                theirs,
                own,
            }),
            _ => Ok(()),
        }
    }

    /// The other members of this cluster that have answered.
    pub fn compared(&self) -> Vec<&str> {
        let ours = holdings(&self.others).filter(|(_, other)| other.cluster == self.own.holding.cluster);
        ours.map(|(name, _)| name).collect()
    }

    /// The members whose data is unknown. One that runs without it may only lack its disk.
    pub fn silent(&self) -> Vec<&str> {
        let compared = self.compared();
        let names = self.others.iter().map(|(name, _)| name.as_str());
        names.filter(|name| !compared.contains(name)).collect()
    }

    /// Whether this member's log goes beyond all that the others have of it, also in a cluster that was recovered
    /// from one of them. Without such a member there is nothing to compare, as after the restore of a backup.
    pub fn is_ahead_of_all(&self) -> bool {
        let own = &self.own.holding;
        let kept = holdings(&self.others).filter_map(|(_, other)| match other.predecessor {
            _ if other.cluster == own.cluster => other.log_end,
            Some((cluster, log_end)) if cluster == own.cluster => Some(log_end),
            _ => None,
        });
        kept.max().is_some_and(|kept| Some(kept) < own.log_end)
    }
}

/// The name of the running member that has the most writes, as the server with the keys in `pki` sees it.
pub async fn best_running(env: &Env, pki: &Path) -> Option<String> {
    let server = saved_server(pki).ok()??;
    let config = configuration::member(&server).ok()?;
    let mut listed = saved_members(&server).ok()?;
    // The first answer decides which cluster is meant.
    listed.sort_by_key(|member| !member.peer_urls.contains(&server.peer_url()));
    let answers = ask_members(&config, env, None, listed).await;
    let answers: Vec<_> = answers.into_iter().map(by_name).collect();
    let (_, first) = holdings(&answers).next()?;
    // A reset can't help the only member of a store.
    if first.members.len() < 2 {
        return None;
    }
    most_complete(&answers, first.cluster).map(|(name, _)| name.to_owned())
}

/// The line of `trireme status` that names the result of [`best_running`].
pub fn where_to_reset(best: &str) -> String {
    format!(
        "  No member that answers has more writes than {best}. If the others are lost for good, run \
         `trireme server reset-quorum` on {best}."
    )
}

fn saved_members(server: &Server) -> anyhow::Result<Vec<ClusterPeer>> {
    let known = members::known(&server.keys.pki)?.into_iter();
    let peers = known.map(|member| ClusterPeer {
        name: member.name,
        peer_urls: member.peer_urls,
    });
    Ok(peers.collect())
}

/// Names a member by its machine, or by its address if it has never run.
fn by_name((member, answer): (ClusterPeer, Answer)) -> (String, Answer) {
    let name = match member.name.trim_start_matches(members::DEDICATED) {
        "" => member.peer_urls.join(","),
        name => name.to_owned(),
    };
    (name, answer)
}

fn holdings(answers: &[(String, Answer)]) -> impl DoubleEndedIterator<Item = (&str, &Holding)> {
    answers.iter().filter_map(|(name, answer)| match answer {
        Answer::Holds(holding) => Some((name.as_str(), holding)),
        Answer::Empty | Answer::Silent => None,
    })
}

/// The member of `cluster` with the latest log, and the first of several such members.
fn most_complete(answers: &[(String, Answer)], cluster: ClusterId) -> Option<(&str, LogEnd)> {
    let ours = holdings(answers).filter(|(_, other)| other.cluster == cluster);
    let ends = ours.filter_map(|(name, other)| Some((name, other.log_end?)));
    ends.rev().max_by_key(|(_, end)| *end)
}

#[cfg(test)]
mod tests {
    use super::{Answer, ClusterId, Holding, LogEnd, Objection, Stopped, Survivors};
    use proto::raftpb::LogId;

    const OURS: ClusterId = ClusterId(7);

    fn end(term: u64, index: u64) -> LogEnd {
        LogId { term, index }.into()
    }

    fn at(term: u64, index: u64) -> Holding {
        Holding {
            cluster: OURS,
            log_end: Some(end(term, index)),
            ..Holding::default()
        }
    }

    fn recovered_from(predecessor: ClusterId, kept: LogEnd) -> Answer {
        Answer::Holds(Holding {
            cluster: ClusterId(8),
            recovered_at: 1,
            predecessor: Some((predecessor, kept)),
            ..at(9, 900)
        })
    }

    /// This member's log ends with entry 50 of term 2. The others are called m2, m3 and so on.
    fn survivors<const N: usize>(answers: [Answer; N]) -> Survivors {
        Survivors {
            own: Stopped {
                holding: at(2, 50),
                last_write: None,
            },
            others: (2..).map(|number| format!("m{number}")).zip(answers).collect(),
        }
    }

    #[test]
    fn the_latest_term_wins_and_then_the_longest_log() {
        let objection = survivors([at(2, 70), at(3, 40), at(1, 99)].map(Answer::Holds)).check_reset();
        let ahead = Objection::Ahead {
            name: "m3".to_owned(),
            theirs: end(3, 40),
            own: end(2, 50),
        };
        assert_eq!(objection, Err(ahead));
        assert!(survivors([Answer::Holds(at(2, 51))]).check_reset().is_err());
    }

    #[test]
    fn members_without_later_writes_of_this_cluster_allow_a_reset() {
        let twin = Answer::Holds(Holding {
            cluster: ClusterId(8),
            ..at(9, 900)
        });
        let [equal, behind] = [at(2, 50), at(1, 99)].map(Answer::Holds);
        let survivors = survivors([equal, behind, Answer::Silent, Answer::Empty, twin]);
        assert_eq!(survivors.check_reset(), Ok(()));
        assert_eq!(survivors.compared(), ["m2", "m3"]);
        assert_eq!(survivors.silent(), ["m4", "m5", "m6"]);
    }

    #[test]
    fn an_unknown_log_or_an_earlier_reset_forbids_a_reset() {
        let starting = Answer::Holds(Holding {
            log_end: None,
            ..at(0, 0)
        });
        std::assert_matches!(
            survivors([starting]).check_reset(),
            Err(Objection::Unknown { .. })
        );
        let objection = survivors([recovered_from(OURS, end(2, 50))]).check_reset();
        std::assert_matches!(objection, Err(Objection::Recovered { .. }));
    }

    #[test]
    fn a_log_is_the_last_copy_if_neither_a_member_nor_a_reset_has_all_of_it() {
        assert!(survivors([Answer::Holds(at(2, 49)), Answer::Silent]).is_ahead_of_all());
        assert!(survivors([recovered_from(OURS, end(2, 49))]).is_ahead_of_all());
        assert!(!survivors([at(2, 49), at(2, 50)].map(Answer::Holds)).is_ahead_of_all());
        assert!(!survivors([recovered_from(OURS, end(2, 50))]).is_ahead_of_all());
        assert!(!survivors([recovered_from(ClusterId(9), end(1, 1))]).is_ahead_of_all());
    }
}
