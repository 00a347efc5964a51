//! Authorizes commands before they change the state.

use crate::apply::{Applied, apply_within, check_alarms};
use crate::auth::{AuthState, Identity, PermissionCache, auth_state, needs_admin};
use crate::command::Command;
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

    /// Checks that the sender of `command` may have it applied to `view`.
    ///
    /// # Errors
    /// The rejection that the command would get; or when the store can't be read.
    pub fn check(&mut self, view: &dyn Read, command: &Command) -> Result<(), Error> {
        if !self.state.enabled {
            return Ok(());
        }
        let identity = command.header.as_ref().map(Identity::from).unwrap_or_default();
        let authorizer = self.permissions.authorizer(view, self.state, identity)?;
        check_alarms(view, command)?;
        authorizer.command(view, command)
    }

    /// Checks the sender's permissions, and then applies `command` like [`crate::apply`]. If its reply needs
    /// more than `reply_bytes` of memory, the reply is [`crate::Rejection::ResponseLost`].
    ///
    /// # Errors
    /// When the store can't be read. The member must stop then.
    pub fn apply(
        &mut self,
        state: &mut Overlay<'_>,
        command: &Command,
        reply_bytes: usize,
    ) -> Result<Applied, ReadError> {
        if let Err(rejection) = Error::split(self.check(state, command))? {
            return Applied::rejected(state, rejection);
        }
        let applied = apply_within(state, command, reply_bytes)?;
        if needs_admin(command) {
            self.state = auth_state(state)?;
        }
        Ok(applied)
    }
}
