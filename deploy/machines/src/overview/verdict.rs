//! Evaluates an overview: whether a machine works, and whether it can be stopped safely.

use super::{Overview, Section, StoreMember};
use apiserver_server::store_health::{host, majority};

/// Why a machine can't be stopped now.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MachineNeeded {
    #[error("no API server answers: {0}")]
    ServersUnknown(String),
    #[error("only {healthy} of the other {others} members of the store are healthy")]
    ForQuorum { healthy: usize, others: usize },
    #[error("no other API server is ready")]
    ForApi,
}

/// Why a machine doesn't count as healthy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MachineUnhealthy {
    #[error("unknown: no store member or API server is listed at its address")]
    Unlisted,
    #[error("{part}: {message}")]
    Part { part: &'static str, message: String },
}

impl Overview {
    /// Whether the cluster is known to have neither a store member nor an API server at this IP address.
    pub fn lacks(&self, address: &str) -> bool {
        let members = self.store.iter().map(|member| &member.endpoint);
        let servers = self.servers.iter().map(|server| &server.name);
        !self.unknown.contains_key(&Section::Servers)
            && members.chain(servers).all(|endpoint| host(endpoint) != address)
    }

    /// Checks that the store and the API stay available without the machine at this IP address.
    /// Also succeeds if the cluster is too small to tolerate any failure.
    ///
    /// # Errors
    /// Returns the reason why the machine is needed.
    pub fn can_spare(&self, address: &str) -> Result<(), MachineNeeded> {
        self.can_restart(address)?;
        if self.servers.len() > 1 && !self.servers.iter().any(|server| server.healthy) {
            return Err(MachineNeeded::ForApi);
        }
        Ok(())
    }

    /// Like [`Self::can_spare`], but also succeeds if no API server is ready.
    /// The restart may be what repairs them.
    pub fn can_restart(&self, address: &str) -> Result<(), MachineNeeded> {
        if let Some(reason) = self.unknown.get(&Section::Servers) {
            return Err(MachineNeeded::ServersUnknown(reason.clone()));
        }
        let is_here = |member: &&StoreMember| host(&member.endpoint) == address;
        let voters = self.voters().count();
        let healthy = self
            .voters()
            .filter(|member| member.healthy && !is_here(member))
            .count();
        // A store with one or two members needs all of them, so a short outage is accepted there.
        if self
            .voters()
            .any(|member| is_here(&member) && !member.was_skipped)
            && voters > 2
            && healthy < majority(voters)
        {
            return Err(MachineNeeded::ForQuorum {
                healthy,
                others: voters - 1,
            });
        }
        let mut serving = self.servers.iter().filter(|server| server.healthy).peekable();
        if self.servers.len() > 1
            && serving.peek().is_some()
            && serving.all(|server| host(&server.name) == address)
        {
            return Err(MachineNeeded::ForApi);
        }
        Ok(())
    }

    /// Checks that the store member and the API server at this IP address are healthy.
    /// At least one of them must exist.
    ///
    /// # Errors
    /// Returns the reason why the machine isn't healthy.
    pub fn is_well(&self, address: &str) -> Result<(), MachineUnhealthy> {
        let members = self
            .store
            .iter()
            .filter(|member| host(&member.endpoint) == address && !member.was_skipped);
        let members = members.map(|member| ("store member", member.healthy, &member.message));
        let servers = self.servers.iter().filter(|server| host(&server.name) == address);
        let servers = servers.map(|server| ("API server", server.healthy, &server.message));
        let mut parts = members.chain(servers).peekable();
        if parts.peek().is_none() {
            return Err(MachineUnhealthy::Unlisted);
        }
        match parts.find(|(_, healthy, _)| !healthy) {
            Some((part, _, message)) => Err(MachineUnhealthy::Part {
                part,
                message: message.as_deref().unwrap_or("not ready").to_owned(),
            }),
            None => Ok(()),
        }
    }

    /// Whether the members that didn't respond could form a quorum on their own.
    /// A single member has no others to be cut off from.
    pub(super) fn has_silent_majority(&self) -> bool {
        let silent = self.voters().filter(|member| member.version.is_empty());
        let voters = self.voters().count();
        voters > 1 && silent.count() >= majority(voters)
    }

    /// Returns the members that count towards the quorum.
    pub(super) fn voters(&self) -> impl Iterator<Item = &StoreMember> {
        self.store.iter().filter(|member| !member.learner)
    }
}
