//! Caches the permissions of users.

use super::authorizer::{Authorizer, Identity};
use super::permissions::Permissions;
use super::record::AuthState;
use crate::read::{Read, ReadError};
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
    /// The authorizer for `identity`, if the user's permissions are cached for the auth state `state`.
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
