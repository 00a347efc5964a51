//! Users, roles and their permissions (etcd `server/auth/store.go`, `server/etcdserver/apply/auth.go`).
//!
//! Invariants:
//! - Users and roles are part of the replicated state.
//!   Each change is a command and creates a new auth revision, except for enabling auth, as in etcd.
//! - A command carries its user and auth revision and is authorized when it is applied, against the state at
//!   that point. All members therefore agree on which commands were rejected.
//! - Passwords arrive hashed. Tokens are never part of the state: the server creates and remembers them.

mod authorizer;
mod cache;
mod management;
mod permissions;
mod record;

pub use authorizer::{Authorizer, Identity, needs_admin};
pub use cache::PermissionCache;
pub use management::{credentials, role_permissions, run};
pub use record::{AuthState, StoredAuth, User, auth_state, restore_auth, role_names, user, user_names};

#[cfg(test)]
mod tests;
