//! Authorizes commands before they change the state.

use crate::apply::{Applied, apply, check_alarms};
use crate::auth::{AuthState, Identity, PermissionCache, auth_state, needs_admin};
use crate::command::Command;
use crate::meta::Meta;
use crate::overlay::Overlay;
use crate::read::{Read, ReadError};
use crate::rejection::Error;

/// Authorizes commands before they are applied. Caches the auth state as of the last applied command.
#[derive(Debug)]
pub struct Gate {
    state: AuthState,
    permissions: PermissionCache,
}

impl Gate {
    pub fn open(view: &dyn Read) -> Result<Self, ReadError> {
        Ok(Self {
            state: auth_state(view)?,
            permissions: PermissionCache::default(),
        })
    }

    /// The auth state after the last command.
    pub fn state(&self) -> AuthState {
        self.state
    }

    /// Checks the sender's permissions, and then applies `command` like [`crate::apply`].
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
            self.state = auth_state(state)?;
        }
        Ok(applied)
    }
}
