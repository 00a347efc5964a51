//! Changes of users and roles (etcd `server/auth/store.go`).

use super::record::{self, AuthState, name_bytes};
use crate::command::Command;
use crate::key_range::{End, KeyRange};
use crate::overlay::Overlay;
use crate::read::Read;
use crate::rejection::{Error, Rejection};
use crate::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use proto::authpb::{Permission, Role, User, permission};
use proto::etcdserverpb::{
    AuthRoleGrantPermissionRequest, AuthRoleRevokePermissionRequest, AuthUserAddRequest,
    AuthUserChangePasswordRequest, AuthUserGrantRoleRequest, AuthUserRevokeRoleRequest, AuthenticateResponse,
};

/// The user and role that must exist while auth is enabled.
pub const ROOT: &str = "root";

/// Applies `command` if it changes users, roles or auth settings. Returns `None` for all other commands.
///
/// # Errors
/// When the request is one that etcd rejects too, or when the store can't be read.
pub fn run(state: &mut Overlay<'_>, command: &Command) -> Result<Option<Response>, Error> {
    if let Some(request) = &command.authenticate {
        // The server has already verified the password.
        // Check the user again so that all members agree on the result.
        credentials(state, &request.name).map_err(|error| match error {
            Error::Rejected(Rejection::NoPasswordUser) => Rejection::AuthFailed.into(),
            other => other,
        })?;
        return Ok(Some(Response::Authenticate(AuthenticateResponse::default())));
    }
    if command.auth_enable.is_some() {
        enable(state)?;
    } else if command.auth_disable.is_some() {
        disable(state)?;
    } else if let Some(request) = &command.auth_user_add {
        add_user(state, request)?;
    } else if let Some(request) = &command.auth_user_delete {
        delete_user(state, &request.name)?;
    } else if let Some(request) = &command.auth_user_change_password {
        change_password(state, request)?;
    } else if let Some(request) = &command.auth_user_grant_role {
        grant_role(state, request)?;
    } else if let Some(request) = &command.auth_user_revoke_role {
        revoke_role(state, request)?;
    } else if let Some(request) = &command.auth_role_add {
        add_role(state, &request.name)?;
    } else if let Some(request) = &command.auth_role_delete {
        delete_role(state, &request.role)?;
    } else if let Some(request) = &command.auth_role_grant_permission {
        grant_permission(state, request)?;
    } else if let Some(request) = &command.auth_role_revoke_permission {
        revoke_permission(state, request)?;
    } else {
        return Ok(None);
    }
    Ok(Some(Response::Done))
}

/// The password hash of a user who may log in with a password.
///
/// # Errors
/// [`Rejection::AuthNotEnabled`], [`Rejection::AuthFailed`], [`Rejection::NoPasswordUser`]; or
/// when the store can't be read.
pub fn credentials(view: &dyn Read, name: &str) -> Result<Bytes, Error> {
    if !record::auth_state(view)?.enabled {
        return Err(Rejection::AuthNotEnabled.into());
    }
    let user = record::user(view, name)?.ok_or(Rejection::AuthFailed)?;
    if without_password(&user) {
        return Err(Rejection::NoPasswordUser.into());
    }
    Ok(user.password)
}

/// The permissions of a role, sorted by key.
///
/// # Errors
/// [`Rejection::RoleNotFound`], or when the store can't be read.
pub fn role_permissions(view: &dyn Read, name: &str) -> Result<Vec<Permission>, Error> {
    let role = record::role(view, name)?.ok_or(Rejection::RoleNotFound)?;
    if name == ROOT {
        return Ok(vec![Permission {
            perm_type: permission::Type::Readwrite as i32,
            key: Bytes::new(),
            range_end: Bytes::from_static(&[0]),
        }]);
    }
    Ok(role.key_permission)
}

fn enable(state: &mut Overlay<'_>) -> Result<(), Error> {
    let before = record::auth_state(state)?;
    if before.enabled {
        return Ok(());
    }
    let root = record::user(state, ROOT)?.ok_or(Rejection::RootUserNotExist)?;
    if !root.roles.iter().any(|role| role == ROOT) {
        return Err(Rejection::RootRoleNotExist.into());
    }
    let enabled = AuthState {
        enabled: true,
        ..before
    };
    record::write_state(state, enabled);
    Ok(())
}

fn disable(state: &mut Overlay<'_>) -> Result<(), Error> {
    let before = record::auth_state(state)?;
    if before.enabled {
        let disabled = AuthState {
            enabled: false,
            revision: before.revision + 1,
        };
        record::write_state(state, disabled);
    }
    Ok(())
}

fn add_user(state: &mut Overlay<'_>, request: &AuthUserAddRequest) -> Result<(), Error> {
    if request.name.is_empty() {
        return Err(Rejection::UserEmpty.into());
    }
    if record::user(state, &request.name)?.is_some() {
        return Err(Rejection::UserExists.into());
    }
    let options = request.options.unwrap_or_default();
    let password = if options.no_password {
        Bytes::new()
    } else {
        hash_of(&request.hashed_password)?
    };
    let user = User {
        name: name_bytes(&request.name),
        password,
        roles: Vec::new(),
        options: Some(options),
    };
    record::put_user(state, &user);
    Ok(record::bump(state)?)
}

fn delete_user(state: &mut Overlay<'_>, name: &str) -> Result<(), Error> {
    if name == ROOT && record::auth_state(state)?.enabled {
        return Err(Rejection::InvalidAuthManagement.into());
    }
    existing_user(state, name)?;
    record::delete_user(state, name);
    Ok(record::bump(state)?)
}

fn change_password(state: &mut Overlay<'_>, request: &AuthUserChangePasswordRequest) -> Result<(), Error> {
    let mut user = existing_user(state, &request.name)?;
    user.password = if without_password(&user) {
        Bytes::new()
    } else {
        hash_of(&request.hashed_password)?
    };
    record::put_user(state, &user);
    Ok(record::bump(state)?)
}

fn grant_role(state: &mut Overlay<'_>, request: &AuthUserGrantRoleRequest) -> Result<(), Error> {
    let mut user = existing_user(state, &request.user)?;
    if request.role != ROOT && record::role(state, &request.role)?.is_none() {
        return Err(Rejection::RoleNotFound.into());
    }
    let Err(at) = user.roles.binary_search(&request.role) else {
        // The user already has the role, so neither the state nor the auth revision changes.
        return Ok(());
    };
    user.roles.insert(at, request.role.clone());
    record::put_user(state, &user);
    Ok(record::bump(state)?)
}

fn revoke_role(state: &mut Overlay<'_>, request: &AuthUserRevokeRoleRequest) -> Result<(), Error> {
    if request.name == ROOT && request.role == ROOT && record::auth_state(state)?.enabled {
        return Err(Rejection::InvalidAuthManagement.into());
    }
    let mut user = existing_user(state, &request.name)?;
    if !drop_role(&mut user, &request.role) {
        return Err(Rejection::RoleNotGranted.into());
    }
    record::put_user(state, &user);
    Ok(record::bump(state)?)
}

fn add_role(state: &mut Overlay<'_>, name: &str) -> Result<(), Error> {
    if name.is_empty() {
        return Err(Rejection::RoleEmpty.into());
    }
    if record::role(state, name)?.is_some() {
        return Err(Rejection::RoleExists.into());
    }
    let role = Role {
        name: name_bytes(name),
        key_permission: Vec::new(),
    };
    record::put_role(state, &role);
    Ok(record::bump(state)?)
}

/// Also revokes the role from all users who have it.
fn delete_role(state: &mut Overlay<'_>, name: &str) -> Result<(), Error> {
    if name == ROOT && record::auth_state(state)?.enabled {
        return Err(Rejection::InvalidAuthManagement.into());
    }
    existing_role(state, name)?;
    record::delete_role(state, name);
    for holder in record::user_names(state)? {
        if let Some(mut user) = record::user(state, &holder)?
            && drop_role(&mut user, name)
        {
            record::put_user(state, &user);
        }
    }
    Ok(record::bump(state)?)
}

fn grant_permission(state: &mut Overlay<'_>, request: &AuthRoleGrantPermissionRequest) -> Result<(), Error> {
    let wanted = request.perm.clone().ok_or(Rejection::PermissionNotGiven)?;
    if !is_grantable(&wanted) {
        return Err(Rejection::InvalidAuthManagement.into());
    }
    let mut role = existing_role(state, &request.name)?;
    let held = &mut role.key_permission;
    let same = |held: &Permission| held.key == wanted.key && held.range_end == wanted.range_end;
    match held.iter_mut().find(|held| same(held)) {
        Some(held) => held.perm_type = wanted.perm_type,
        None => {
            let at = held.partition_point(|held| held.key <= wanted.key);
            held.insert(at, wanted);
        }
    }
    record::put_role(state, &role);
    Ok(record::bump(state)?)
}

fn revoke_permission(
    state: &mut Overlay<'_>,
    request: &AuthRoleRevokePermissionRequest,
) -> Result<(), Error> {
    let mut role = existing_role(state, &request.role)?;
    let before = role.key_permission.len();
    role.key_permission
        .retain(|held| held.key != request.key || held.range_end != request.range_end);
    if role.key_permission.len() == before {
        return Err(Rejection::PermissionNotGranted.into());
    }
    record::put_role(state, &role);
    Ok(record::bump(state)?)
}

fn existing_user(state: &Overlay<'_>, name: &str) -> Result<User, Error> {
    Ok(record::user(state, name)?.ok_or(Rejection::UserNotFound)?)
}

fn existing_role(state: &Overlay<'_>, name: &str) -> Result<Role, Error> {
    Ok(record::role(state, name)?.ok_or(Rejection::RoleNotFound)?)
}

fn drop_role(user: &mut User, role: &str) -> bool {
    let before = user.roles.len();
    user.roles.retain(|held| held != role);
    user.roles.len() < before
}

fn without_password(user: &User) -> bool {
    user.options.is_some_and(|options| options.no_password)
}

/// Decodes a base64-encoded password hash, which was created by the member that received the request.
fn hash_of(hashed: &str) -> Result<Bytes, Rejection> {
    let hash = STANDARD.decode(hashed).map_err(|_| Rejection::NoPasswordUser)?;
    Ok(Bytes::from(hash))
}

/// Whether a permission covers a single key, a range whose end is after its start, or a range without an end.
/// An empty range is invalid.
fn is_grantable(permission: &Permission) -> bool {
    let range = KeyRange::new(permission.key.clone(), permission.range_end.clone());
    !range.start.is_empty() && (matches!(range.end, End::Open) || !range.is_empty())
}
