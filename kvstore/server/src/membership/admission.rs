//! Decides how the leader admits a member that starts with an empty data directory.
//!
//! A member that was never started keeps its id, and the leader records the incarnation (the random id) of
//! its data directory. A member that may have taken part before has lost its data. It is replaced by a new
//! member with the same peer URLs, so that no decision relies on the lost data.

use crate::member_list::MemberList;
use kvstore_core::{MemberId, Rejection};
use proto::raftpb::AdmitRequest;

/// The leader's decision on a request for admission.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The member was admitted before but hasn't received the response. Contains its id.
    AlreadyAdmitted(MemberId),
    /// The member starts for the first time. Record the incarnation (the random id) of its data directory.
    First(MemberId),
    /// The member's previous directory is lost. Replace the member.
    Replace(MemberId),
    /// A member with these peer URLs is still running. Reject the request for now.
    Alive(MemberId),
}

/// What the leader knows about the members, in addition to the member list.
#[derive(Clone, Copy)]
pub struct JoinContext<'a> {
    pub leader: MemberId,
    /// Whether a member has ever responded to this leader.
    pub met: &'a dyn Fn(MemberId) -> bool,
    /// Whether a member is responding now.
    pub alive: &'a dyn Fn(MemberId) -> bool,
}

/// Decides on a request for admission. Its peer URLs must be sorted.
pub fn decide(
    member_list: &MemberList,
    context: JoinContext<'_>,
    request: &AdmitRequest,
) -> Result<Verdict, Rejection> {
    let (id, member) = member_list
        .find(&request.peer_urls)
        .ok_or(Rejection::MemberNotFound)?;
    if member.node.incarnation == request.incarnation {
        return Ok(Verdict::AlreadyAdmitted(id));
    }
    if id == context.leader || (context.alive)(id) {
        return Ok(Verdict::Alive(id));
    }
    if member.node.incarnation == 0 && !member.is_started() && !(context.met)(id) {
        return Ok(Verdict::First(id));
    }
    Ok(Verdict::Replace(id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member_list::MemberInfo;
    use crate::raft::PeerNode;
    use kvstore_core::MemberAttributes;

    fn member_list(incarnation: u64, name: &str) -> MemberList {
        let member = |url: &str, incarnation, name: &str| MemberInfo {
            node: PeerNode {
                peer_urls: vec![url.to_owned()],
                incarnation,
                ..PeerNode::default()
            },
            votes: true,
            attributes: MemberAttributes {
                name: name.to_owned(),
                ..MemberAttributes::default()
            },
        };
        MemberList {
            members: [
                (MemberId(1), member("http://a:1", 0, "a")),
                (MemberId(2), member("http://b:1", incarnation, name)),
            ]
            .into(),
        }
    }

    fn decided(member_list: &MemberList, met: bool, alive: bool, url: &str) -> Result<Verdict, Rejection> {
        let context = JoinContext {
            leader: MemberId(1),
            met: &|_| met,
            alive: &|_| alive,
        };
        let request = AdmitRequest {
            name: "b".to_owned(),
            peer_urls: vec![url.to_owned()],
            incarnation: 5,
        };
        decide(member_list, context, &request)
    }

    #[test]
    fn the_first_folder_of_a_member_is_noted() {
        assert_eq!(
            decided(&member_list(0, ""), false, false, "http://b:1"),
            Ok(Verdict::First(MemberId(2)))
        );
    }

    #[test]
    fn a_member_that_took_part_is_replaced() {
        assert_eq!(
            decided(&member_list(0, "b"), false, false, "http://b:1"),
            Ok(Verdict::Replace(MemberId(2)))
        );
        assert_eq!(
            decided(&member_list(0, ""), true, false, "http://b:1"),
            Ok(Verdict::Replace(MemberId(2)))
        );
        assert_eq!(
            decided(&member_list(4, ""), false, false, "http://b:1"),
            Ok(Verdict::Replace(MemberId(2)))
        );
    }

    #[test]
    fn asking_twice_changes_nothing() {
        assert_eq!(
            decided(&member_list(5, "b"), true, true, "http://b:1"),
            Ok(Verdict::AlreadyAdmitted(MemberId(2)))
        );
    }

    #[test]
    fn a_living_member_is_not_replaced() {
        assert_eq!(
            decided(&member_list(0, "b"), true, true, "http://b:1"),
            Ok(Verdict::Alive(MemberId(2)))
        );
        assert_eq!(
            decided(&member_list(0, "b"), false, false, "http://a:1"),
            Ok(Verdict::Alive(MemberId(1)))
        );
    }

    #[test]
    fn a_server_that_is_not_a_member_is_refused() {
        assert_eq!(
            decided(&member_list(0, ""), false, false, "http://c:1"),
            Err(Rejection::MemberNotFound)
        );
    }
}
