//! Decides whether a request is allowed (etcd `server/etcdserver/apply/auth.go`).

use super::permissions::Permissions;
use super::record::AuthState;
use crate::command::Command;
use crate::ids::LeaseId;
use crate::key_range::KeyRange;
use crate::lease;
use crate::read::Read;
use crate::rejection::{Error, Rejection};
use bytes::Bytes;
use proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestHeader, RequestOp, TxnRequest, request_op,
};
use std::sync::Arc;

/// The identity in a request's header. An empty name means an unauthenticated client.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Identity {
    pub username: String,
    /// The auth revision at which the request was accepted; 0 for unauthenticated clients.
    pub revision: u64,
}

impl From<&RequestHeader> for Identity {
    fn from(header: &RequestHeader) -> Self {
        Self {
            username: header.username.clone(),
            revision: header.auth_revision,
        }
    }
}

/// Checks requests against the permissions of one identity.
/// Created by [`super::PermissionCache::authorizer`].
#[derive(Debug, Clone)]
pub struct Authorizer {
    pub(super) current: AuthState,
    pub(super) identity: Identity,
    /// `None` if the user doesn't exist.
    pub(super) permissions: Option<Arc<Permissions>>,
}

impl Authorizer {
    /// # Errors
    /// [`Rejection::UserEmpty`], [`Rejection::UserNotFound`], [`Rejection::PermissionDenied`] for
    /// anyone but root.
    pub fn admin(&self) -> Result<(), Rejection> {
        if self.identity.username.is_empty() {
            return Err(Rejection::UserEmpty);
        }
        match &self.permissions {
            None => Err(Rejection::UserNotFound),
            Some(permissions) if permissions.root() => Ok(()),
            Some(_) => Err(Rejection::PermissionDenied),
        }
    }

    /// Users may read their own record.
    ///
    /// # Errors
    /// The same as for [`Authorizer::admin`].
    pub fn read_user(&self, user: &str) -> Result<(), Rejection> {
        self.admin().or_else(|rejection| {
            if user == self.identity.username {
                Ok(())
            } else {
                Err(rejection)
            }
        })
    }

    /// Users may read the roles that they have.
    ///
    /// # Errors
    /// The same as for [`Authorizer::admin`].
    pub fn read_role(&self, role: &str) -> Result<(), Rejection> {
        self.admin().or_else(|rejection| match &self.permissions {
            Some(permissions) if permissions.has_role(role) => Ok(()),
            _ => Err(rejection),
        })
    }

    /// Checks that the keys of a range may be read.
    ///
    /// # Errors
    /// [`Rejection::UserEmpty`], [`Rejection::AuthOldRevision`], [`Rejection::PermissionDenied`].
    pub fn read(&self, key: &Bytes, range_end: &Bytes) -> Result<(), Rejection> {
        self.check(key, range_end, Permissions::may_read)
    }

    /// Checks that the keys of a range may be written.
    ///
    /// # Errors
    /// The same as for [`Authorizer::read`].
    pub fn write(&self, key: &Bytes, range_end: &Bytes) -> Result<(), Rejection> {
        self.check(key, range_end, Permissions::may_write)
    }

    fn check(
        &self,
        key: &Bytes,
        range_end: &Bytes,
        may: impl FnOnce(&Permissions, &KeyRange) -> bool,
    ) -> Result<(), Rejection> {
        if self.identity.revision == 0 {
            return Err(Rejection::UserEmpty);
        }
        if self.identity.revision < self.current.revision {
            return Err(Rejection::AuthOldRevision);
        }
        match &self.permissions {
            Some(permissions) if may(permissions, &KeyRange::new(key.clone(), range_end.clone())) => Ok(()),
            _ => Err(Rejection::PermissionDenied),
        }
    }

    /// # Errors
    /// The same as for [`Authorizer::read`].
    pub fn range(&self, request: &RangeRequest) -> Result<(), Rejection> {
        self.read(&request.key, &request.range_end)
    }

    /// A put needs write permission for its key and for the keys of its lease, and read permission if it asks
    /// for the previous value.
    ///
    /// # Errors
    /// The same as for [`Authorizer::read`], or when the store can't be read.
    pub fn put(&self, view: &dyn Read, request: &PutRequest) -> Result<(), Error> {
        self.write(&request.key, &Bytes::new())?;
        self.lease_writes(view, LeaseId(request.lease))?;
        if request.prev_kv {
            self.read(&request.key, &Bytes::new())?;
        }
        Ok(())
    }

    /// # Errors
    /// The same as for [`Authorizer::read`].
    pub fn delete(&self, request: &DeleteRangeRequest) -> Result<(), Rejection> {
        self.write(&request.key, &request.range_end)?;
        if request.prev_kv {
            self.read(&request.key, &request.range_end)?;
        }
        Ok(())
    }

    /// A transaction needs permission for everything in both of its branches.
    ///
    /// # Errors
    /// The same as for [`Authorizer::read`], or when the store can't be read.
    pub fn txn(&self, view: &dyn Read, request: &TxnRequest) -> Result<(), Error> {
        for compare in &request.compare {
            self.read(&compare.key, &compare.range_end)?;
        }
        for op in request.success.iter().chain(&request.failure) {
            self.operation(view, op)?;
        }
        Ok(())
    }

    fn operation(&self, view: &dyn Read, op: &RequestOp) -> Result<(), Error> {
        match &op.request {
            Some(request_op::Request::RequestRange(request)) => self.range(request)?,
            Some(request_op::Request::RequestPut(request)) => self.put(view, request)?,
            Some(request_op::Request::RequestDeleteRange(request)) => self.delete(request)?,
            Some(request_op::Request::RequestTxn(request)) => self.txn(view, request)?,
            None => {}
        }
        Ok(())
    }

    /// Checks that all keys of a lease may be written, which is needed to use, renew or revoke it.
    ///
    /// # Errors
    /// The same as for [`Authorizer::read`], or when the store can't be read.
    pub fn lease_writes(&self, view: &dyn Read, id: LeaseId) -> Result<(), Error> {
        self.lease_keys(view, id, Self::write)
    }

    /// Checks that all keys of a lease may be read, which is needed to see them or to list the lease.
    ///
    /// # Errors
    /// The same as for [`Authorizer::read`], or when the store can't be read.
    pub fn lease_reads(&self, view: &dyn Read, id: LeaseId) -> Result<(), Error> {
        self.lease_keys(view, id, Self::read)
    }

    fn lease_keys(
        &self,
        view: &dyn Read,
        id: LeaseId,
        check: impl Fn(&Self, &Bytes, &Bytes) -> Result<(), Rejection>,
    ) -> Result<(), Error> {
        if id == LeaseId::NONE || self.admin().is_ok() {
            return Ok(());
        }
        lease::each_key(view, id, |key| Ok(check(self, &key, &Bytes::new())?))
    }

    /// Checks that `command` may be applied.
    ///
    /// # Errors
    /// The same as for [`Authorizer::read`] and [`Authorizer::admin`], or when the store can't be read.
    pub fn command(&self, view: &dyn Read, command: &Command) -> Result<(), Error> {
        if let Some(request) = &command.put {
            self.put(view, request)?;
        } else if let Some(request) = &command.txn {
            self.txn(view, request)?;
        } else if let Some(request) = &command.delete_range {
            self.delete(request)?;
        } else if let Some(request) = &command.lease_revoke {
            self.lease_writes(view, LeaseId(request.id))?;
        } else if needs_admin(command) {
            self.admin()?;
        }
        Ok(())
    }
}

/// Whether only root may send `command`. Compaction, alarms and similar requests are authorized
/// when they arrive instead.
pub fn needs_admin(command: &Command) -> bool {
    command.auth_enable.is_some()
        || command.auth_disable.is_some()
        || command.auth_user_add.is_some()
        || command.auth_user_delete.is_some()
        || command.auth_user_change_password.is_some()
        || command.auth_user_grant_role.is_some()
        || command.auth_user_revoke_role.is_some()
        || command.auth_role_add.is_some()
        || command.auth_role_delete.is_some()
        || command.auth_role_grant_permission.is_some()
        || command.auth_role_revoke_permission.is_some()
}
