//! The list of members as this member has applied it: what Raft knows about them, and what they publish about
//! themselves.

use crate::applied_state;
use crate::raft::{PeerNode, membership_in};
use kvstore_core::{MemberAttributes, MemberId, Read, ReadError, member_attributes};
use proto::{etcdserverpb, raftpb};
use std::collections::BTreeMap;

/// One entry of the member list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberInfo {
    pub node: PeerNode,
    /// Whether the member is a voter, and so counts towards Raft's quorum.
    pub votes: bool,
    /// The name and client URLs that the member has published; empty before its first start.
    pub attributes: MemberAttributes,
}

impl MemberInfo {
    pub fn is_started(&self) -> bool {
        !self.attributes.name.is_empty()
    }
}

/// All members by id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberList {
    pub members: BTreeMap<MemberId, MemberInfo>,
}

impl MemberList {
    /// Reads the member list from the applied state in `view`.
    pub fn read(view: &dyn Read) -> Result<Self, ReadError> {
        let stored = applied_state::read(view)?.membership.unwrap_or_default();
        let published = member_attributes(view)?.into_iter().collect();
        Ok(Self::new(stored.membership.unwrap_or_default(), published))
    }

    /// Combines `membership` with the attributes that the members have published.
    pub fn new(membership: raftpb::Membership, mut published: BTreeMap<MemberId, MemberAttributes>) -> Self {
        let membership = membership_in(membership);
        // In a joint configuration, use the new set of voters.
        let voters = membership.get_joint_config().last().cloned().unwrap_or_default();
        let members = membership.nodes().map(|(id, node)| {
            let member = MemberInfo {
                node: node.clone(),
                votes: voters.contains(id),
                attributes: published.remove(id).unwrap_or_default(),
            };
            (*id, member)
        });
        Self {
            members: members.collect(),
        }
    }

    /// The member with exactly these peer URLs, which are sorted.
    pub fn find(&self, peer_urls: &[String]) -> Option<(MemberId, &MemberInfo)> {
        self.members
            .iter()
            .find(|(_, member)| member.node.peer_urls == peer_urls)
            .map(|(id, member)| (*id, member))
    }

    /// The member other than `id` that has these sorted peer URLs. `None` if the list doesn't contain `id`
    /// yet, because the URLs may then still belong to the member that `id` replaces.
    pub fn other_at(&self, peer_urls: &[String], id: MemberId) -> Option<MemberId> {
        let (other, _) = self.find(peer_urls)?;
        (other != id && self.members.contains_key(&id)).then_some(other)
    }

    /// The members as etcd's clients see them.
    pub fn listed(&self) -> Vec<etcdserverpb::Member> {
        let listed = self.members.iter().map(|(id, member)| etcdserverpb::Member {
            id: id.0,
            name: member.attributes.name.clone(),
            peer_ur_ls: member.node.peer_urls.clone(),
            client_ur_ls: member.attributes.client_urls.clone(),
            is_learner: member.node.learner,
        });
        listed.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{MemberInfo, MemberList};
    use crate::raft::PeerNode;
    use kvstore_core::{MemberAttributes, MemberId};

    fn member_list(members: &[(u64, &str)]) -> MemberList {
        let members = members.iter().map(|(id, url)| {
            let member = MemberInfo {
                node: PeerNode {
                    peer_urls: vec![(*url).to_owned()],
                    ..PeerNode::default()
                },
                votes: true,
                attributes: MemberAttributes::default(),
            };
            (MemberId(*id), member)
        });
        MemberList {
            members: members.collect(),
        }
    }

    #[test]
    fn a_member_is_foreign_where_another_has_its_place_and_it_has_one_too() {
        let one = ["http://one".to_owned()];
        let two = ["http://two".to_owned()];
        let known = member_list(&[(1, "http://one"), (2, "http://two")]);
        assert_eq!(known.other_at(&one, MemberId(1)), None);
        assert_eq!(known.other_at(&two, MemberId(1)), Some(MemberId(2)));
        // It was admitted in place of member 2 and crashed before it applied that change.
        assert_eq!(known.other_at(&two, MemberId(3)), None);
    }
}
