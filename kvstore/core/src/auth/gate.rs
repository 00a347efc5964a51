//! Authorizes commands before they change the state.

use super::authorizer::{Authorizer, Identity, needs_admin};
use super::permissions::Permissions;
use super::record::{self, AuthState};
use crate::apply::{Applied, apply, check_alarms};
use crate::command::Command;
use crate::meta::Meta;
use crate::overlay::Overlay;
use crate::read::{Read, ReadError};
use crate::rejection::Error;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of users in the cache. When it is exceeded, the cache is cleared.
const MAX_USERS: usize = 10_000;

/// Permissions of users, computed once for each auth revision.
#[derive(Debug, Default)]
pub struct PermissionCache {
    revision: u64,
    users: BTreeMap<String, Arc<Permissions>>,
}

impl PermissionCache {
    /// The authorizer for `identity`, if its permissions at `state` are cached.
    pub fn cached(&self, state: AuthState, identity: &Identity) -> Option<Authorizer> {
        if self.revision != state.revision {
            return None;
        }
        let permissions = self.users.get(&identity.username)?;
        Some(Authorizer {
            current: state,
            identity: identity.clone(),
            permissions: Some(Arc::clone(permissions)),
        })
    }

    /// The authorizer for `identity`. `state` must be the auth state of `view`.
    ///
    /// # Errors
    /// When the store can't be read.
    pub fn authorizer(
        &mut self,
        view: &dyn Read,
        state: AuthState,
        identity: Identity,
    ) -> Result<Authorizer, ReadError> {
        if let Some(authorizer) = self.cached(state, &identity) {
            return Ok(authorizer);
        }
        let permissions = Permissions::load(view, &identity.username)?.map(Arc::new);
        if self.revision != state.revision || self.users.len() >= MAX_USERS {
            self.users.clear();
            self.revision = state.revision;
        }
        if let Some(permissions) = &permissions {
            self.users
                .insert(identity.username.clone(), Arc::clone(permissions));
        }
        Ok(Authorizer {
            current: state,
            identity,
            permissions,
        })
    }
}

/// Authorizes commands before they are applied. Remembers the auth state after the last command.
#[derive(Debug)]
pub struct Gate {
    state: AuthState,
    permissions: PermissionCache,
}

impl Gate {
    /// # Errors
    /// When the store can't be read.
    pub fn open(view: &dyn Read) -> Result<Self, ReadError> {
        Ok(Self {
            state: record::auth_state(view)?,
            permissions: PermissionCache::default(),
        })
    }

    /// The auth state after the last command.
    pub fn state(&self) -> AuthState {
        self.state
    }

    /// Like [`crate::apply`], after checking the sender's permissions.
    ///
    /// # Errors
    /// When the store can't be read. The member must stop then.
    pub fn apply(&mut self, state: &mut Overlay<'_>, command: &Command) -> Result<Applied, ReadError> {
        if self.state.enabled {
            let identity = command.header.as_ref().map(Identity::from).unwrap_or_default();
            let authorizer = self.permissions.authorizer(state, self.state, identity)?;
            let allowed = check_alarms(state, command).and_then(|()| authorizer.command(state, command));
            if let Err(rejection) = Error::split(allowed)? {
                return Ok(Applied {
                    reply: Err(rejection),
                    revision: Meta::read(state)?.revision,
                    events: Vec::new(),
                });
            }
        }
        let applied = apply(state, command)?;
        if needs_admin(command) {
            self.state = record::auth_state(state)?;
        }
        Ok(applied)
    }
}
