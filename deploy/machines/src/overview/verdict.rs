//! What follows from an overview: whether the cluster is healthy, and whether it can do without a machine.

use super::{Overview, Section, StoreMember};
use apiserver_server::store_health::{host, majority};

impl Overview {
    /// Whether all parts are known to work.
    ///
    /// The members of a store that can't be seen from here don't count. The API servers are only ready if it works.
    pub fn is_healthy(&self) -> bool {
        let mut parts = self.servers.iter().chain(&self.nodes);
        let needed = [Section::Servers, Section::Leaders, Section::Nodes];
        needed.iter().all(|section| !self.unknown.contains_key(section))
            && parts.all(|part| part.healthy)
            && self.leaders.iter().all(|leader| leader.healthy)
            && self.alarms.is_empty()
            && self
                .store
                .iter()
                .all(|member| member.healthy || member.was_skipped)
    }

    /// Whether the store and the API can do without the machine with this IP address, if that is possible at all.
    ///
    /// # Errors
    /// The reason why they can't.
    pub fn can_spare(&self, address: &str) -> Result<(), String> {
        if let Some(reason) = self.unknown.get(&Section::Servers) {
            return Err(format!("no API server answers: {reason}"));
        }
        let is_here = |member: &&StoreMember| host(&member.endpoint) == address;
        let voters = self.voters().count();
        let others = self
            .voters()
            .filter(|member| member.healthy && !is_here(member))
            .count();
        // A store with one or two members can't do without any of them. It pauses for a moment.
        if self
            .voters()
            .any(|member| is_here(&member) && !member.was_skipped)
            && voters > 2
            && others < majority(voters)
        {
            return Err(format!(
                "only {others} of the other {} members of the store are healthy",
                voters - 1
            ));
        }
        let mut serving = self.servers.iter().filter(|server| server.healthy);
        if self.servers.len() > 1 && serving.all(|server| host(&server.name) == address) {
            return Err("no other API server is ready".to_owned());
        }
        Ok(())
    }

    /// Whether the store member and the API server at this IP address are healthy. There must be at least one of them.
    ///
    /// # Errors
    /// The reason why they aren't.
    pub fn is_well(&self, address: &str) -> Result<(), String> {
        let members = self
            .store
            .iter()
            .filter(|member| host(&member.endpoint) == address && !member.was_skipped);
        let members = members.map(|member| ("store member", member.healthy, &member.message));
        let servers = self.servers.iter().filter(|server| host(&server.name) == address);
        let servers = servers.map(|server| ("API server", server.healthy, &server.message));
        let mut parts = members.chain(servers).peekable();
        if parts.peek().is_none() {
            return Err("unknown: no store member or API server is listed at its address".to_owned());
        }
        match parts.find(|(_, healthy, _)| !healthy) {
            Some((part, _, message)) => Err(format!("{part}: {}", message.as_deref().unwrap_or("not ready"))),
            None => Ok(()),
        }
    }

    /// Whether the members that didn't answer could have a quorum among themselves.
    pub(super) fn has_silent_majority(&self) -> bool {
        let silent = self.voters().filter(|member| member.version.is_empty());
        silent.count() >= majority(self.voters().count())
    }

    /// The members that count for the quorum.
    pub(super) fn voters(&self) -> impl Iterator<Item = &StoreMember> {
        self.store.iter().filter(|member| !member.learner)
    }
}
