//! Auth: users, roles and authentication (etcd `server/etcdserver/v3_server.go`).
//!
//! Changes go through the log and are authorized when they are applied. Reads are served from this member's
//! state after the read barrier. The responses are the same as etcd's, which sends reads through its log too.

use super::Shared;
use crate::reply::expect_response;
use crate::status;
use bytes::Bytes;
use kvstore_core::{
    AuthState, Authorizer, Command, Read, Rejection, auth_state, credentials, role_names, role_permissions,
    user, user_names,
};
use proto::etcdserverpb::{
    AuthDisableRequest, AuthDisableResponse, AuthEnableRequest, AuthEnableResponse, AuthRoleAddRequest,
    AuthRoleAddResponse, AuthRoleDeleteRequest, AuthRoleDeleteResponse, AuthRoleGetRequest,
    AuthRoleGetResponse, AuthRoleGrantPermissionRequest, AuthRoleGrantPermissionResponse,
    AuthRoleListRequest, AuthRoleListResponse, AuthRoleRevokePermissionRequest,
    AuthRoleRevokePermissionResponse, AuthStatusRequest, AuthStatusResponse, AuthUserAddRequest,
    AuthUserAddResponse, AuthUserChangePasswordRequest, AuthUserChangePasswordResponse,
    AuthUserDeleteRequest, AuthUserDeleteResponse, AuthUserGetRequest, AuthUserGetResponse,
    AuthUserGrantRoleRequest, AuthUserGrantRoleResponse, AuthUserListRequest, AuthUserListResponse,
    AuthUserRevokeRoleRequest, AuthUserRevokeRoleResponse, AuthenticateRequest, AuthenticateResponse,
    InternalAuthenticateRequest, ResponseHeader, auth_server,
};
use std::mem::take;
use tonic::{Request, Response, Status};

/// etcd's Auth service.
#[derive(Clone)]
pub struct AuthService {
    shared: Shared,
}

impl AuthService {
    pub fn new(shared: Shared) -> Self {
        Self { shared }
    }

    fn header(&self) -> Option<ResponseHeader> {
        Some(self.shared.current_header())
    }

    /// Proposes a change on behalf of the sender of `request`.
    async fn change<T>(
        &self,
        request: Request<T>,
        fill: impl FnOnce(&mut Command, T),
    ) -> Result<Option<ResponseHeader>, Status> {
        self.shared.check_leader(&request)?;
        let mut command = Command {
            header: self.shared.access.header(&request).await?,
            ..Command::default()
        };
        fill(&mut command, request.into_inner());
        self.shared.check_size(&command)?;
        self.shared.write(&command).await?;
        Ok(self.header())
    }

    /// Serves a read of users or roles with `handler`, if `may` authorizes the sender of `request`.
    async fn ask<T, A>(
        &self,
        request: &Request<T>,
        may: impl FnOnce(&Authorizer) -> Result<(), Rejection>,
        handler: impl FnOnce(&dyn Read) -> Result<A, Status>,
    ) -> Result<A, Status> {
        self.shared.check_leader(request)?;
        self.shared.barrier.wait().await?;
        let caller = self.shared.access.caller_of(request).await?;
        let view = self.shared.store.view();
        if let Some(authorizer) = self.shared.access.authorizer(&*view, caller.as_ref())? {
            may(&authorizer).map_err(status::rejected)?;
        }
        handler(&*view)
    }

    /// The password hash of a user, and the auth state in which it was read.
    fn credentials(&self, name: &str) -> Result<(Bytes, AuthState), Status> {
        let view = self.shared.store.view();
        let hash = credentials(&*view, name).map_err(status::failed)?;
        let state = auth_state(&*view).map_err(status::unreadable)?;
        Ok((hash, state))
    }
}

#[tonic::async_trait]
impl auth_server::Auth for AuthService {
    async fn auth_enable(
        &self,
        request: Request<AuthEnableRequest>,
    ) -> Result<Response<AuthEnableResponse>, Status> {
        let header = self
            .change(request, |command, request| command.auth_enable = Some(request))
            .await?;
        tracing::info!("authentication is enabled");
        Ok(Response::new(AuthEnableResponse { header }))
    }

    async fn auth_disable(
        &self,
        request: Request<AuthDisableRequest>,
    ) -> Result<Response<AuthDisableResponse>, Status> {
        let header = self
            .change(request, |command, request| command.auth_disable = Some(request))
            .await?;
        tracing::info!("authentication is disabled");
        Ok(Response::new(AuthDisableResponse { header }))
    }

    /// Needs no authentication, because clients call it to find out whether to log in.
    async fn auth_status(
        &self,
        request: Request<AuthStatusRequest>,
    ) -> Result<Response<AuthStatusResponse>, Status> {
        self.shared.check_leader(&request)?;
        self.shared.barrier.wait().await?;
        let state = auth_state(&*self.shared.store.view()).map_err(status::unreadable)?;
        Ok(Response::new(AuthStatusResponse {
            header: self.header(),
            enabled: state.enabled,
            auth_revision: state.revision,
        }))
    }

    async fn authenticate(
        &self,
        request: Request<AuthenticateRequest>,
    ) -> Result<Response<AuthenticateResponse>, Status> {
        self.shared.check_leader(&request)?;
        let AuthenticateRequest { name, password } = request.into_inner();
        self.shared.barrier.wait().await?;
        loop {
            let (hash, checked) = self.credentials(&name)?;
            if !self
                .shared
                .access
                .passwords()
                .verify(password.clone(), hash)
                .await?
            {
                tracing::info!(user = name, "failed to authenticate a user: wrong password");
                return Err(status::rejected(Rejection::AuthFailed));
            }
            // The password isn't replicated. The members only have to agree that the user may have a token.
            let command = Command {
                authenticate: Some(InternalAuthenticateRequest {
                    name: name.clone(),
                    password: String::new(),
                    simple_token: self.shared.access.token_prefix()?,
                }),
                ..Command::default()
            };
            let reply = self.shared.consensus.propose(&command).await?;
            let simple = expect_response!(reply, Authenticate).token;
            // If the auth revision has changed, the password may have changed too, so check it again.
            if self.shared.store.auth.revision() == checked.revision {
                return Ok(Response::new(AuthenticateResponse {
                    header: self.header(),
                    token: self.shared.access.token(simple, &name, checked.revision)?,
                }));
            }
        }
    }

    async fn user_add(
        &self,
        mut request: Request<AuthUserAddRequest>,
    ) -> Result<Response<AuthUserAddResponse>, Status> {
        let message = request.get_mut();
        let password = take(&mut message.password);
        if !message.options.is_some_and(|options| options.no_password) {
            message.hashed_password = self.shared.access.passwords().hash(password).await?;
        }
        let header = self
            .change(request, |command, request| command.auth_user_add = Some(request))
            .await?;
        Ok(Response::new(AuthUserAddResponse { header }))
    }

    async fn user_get(
        &self,
        request: Request<AuthUserGetRequest>,
    ) -> Result<Response<AuthUserGetResponse>, Status> {
        let name = &request.get_ref().name;
        let found = self.ask(
            &request,
            |authorizer| authorizer.read_user(name),
            |view| user(view, name).map_err(status::unreadable),
        );
        let found = found
            .await?
            .ok_or_else(|| status::rejected(Rejection::UserNotFound))?;
        Ok(Response::new(AuthUserGetResponse {
            header: self.header(),
            roles: found.roles,
        }))
    }

    async fn user_list(
        &self,
        request: Request<AuthUserListRequest>,
    ) -> Result<Response<AuthUserListResponse>, Status> {
        let users = self.ask(&request, Authorizer::admin, |view| {
            user_names(view).map_err(status::unreadable)
        });
        Ok(Response::new(AuthUserListResponse {
            users: users.await?,
            header: self.header(),
        }))
    }

    async fn user_delete(
        &self,
        request: Request<AuthUserDeleteRequest>,
    ) -> Result<Response<AuthUserDeleteResponse>, Status> {
        let header = self
            .change(request, |command, request| {
                command.auth_user_delete = Some(request);
            })
            .await?;
        Ok(Response::new(AuthUserDeleteResponse { header }))
    }

    async fn user_change_password(
        &self,
        mut request: Request<AuthUserChangePasswordRequest>,
    ) -> Result<Response<AuthUserChangePasswordResponse>, Status> {
        let message = request.get_mut();
        let password = take(&mut message.password);
        // As in etcd, a user without a password can't sign in with one.
        if !password.is_empty() {
            message.hashed_password = self.shared.access.passwords().hash(password).await?;
        }
        let header = self
            .change(request, |command, request| {
                command.auth_user_change_password = Some(request);
            })
            .await?;
        Ok(Response::new(AuthUserChangePasswordResponse { header }))
    }

    async fn user_grant_role(
        &self,
        request: Request<AuthUserGrantRoleRequest>,
    ) -> Result<Response<AuthUserGrantRoleResponse>, Status> {
        let header = self
            .change(request, |command, request| {
                command.auth_user_grant_role = Some(request);
            })
            .await?;
        Ok(Response::new(AuthUserGrantRoleResponse { header }))
    }

    async fn user_revoke_role(
        &self,
        request: Request<AuthUserRevokeRoleRequest>,
    ) -> Result<Response<AuthUserRevokeRoleResponse>, Status> {
        let header = self
            .change(request, |command, request| {
                command.auth_user_revoke_role = Some(request);
            })
            .await?;
        Ok(Response::new(AuthUserRevokeRoleResponse { header }))
    }

    async fn role_add(
        &self,
        request: Request<AuthRoleAddRequest>,
    ) -> Result<Response<AuthRoleAddResponse>, Status> {
        let header = self
            .change(request, |command, request| command.auth_role_add = Some(request))
            .await?;
        Ok(Response::new(AuthRoleAddResponse { header }))
    }

    async fn role_get(
        &self,
        request: Request<AuthRoleGetRequest>,
    ) -> Result<Response<AuthRoleGetResponse>, Status> {
        let name = &request.get_ref().role;
        let permissions = self.ask(
            &request,
            |authorizer| authorizer.read_role(name),
            |view| role_permissions(view, name).map_err(status::failed),
        );
        Ok(Response::new(AuthRoleGetResponse {
            perm: permissions.await?,
            header: self.header(),
        }))
    }

    async fn role_list(
        &self,
        request: Request<AuthRoleListRequest>,
    ) -> Result<Response<AuthRoleListResponse>, Status> {
        let roles = self.ask(&request, Authorizer::admin, |view| {
            role_names(view).map_err(status::unreadable)
        });
        Ok(Response::new(AuthRoleListResponse {
            roles: roles.await?,
            header: self.header(),
        }))
    }

    async fn role_delete(
        &self,
        request: Request<AuthRoleDeleteRequest>,
    ) -> Result<Response<AuthRoleDeleteResponse>, Status> {
        let header = self
            .change(request, |command, request| {
                command.auth_role_delete = Some(request);
            })
            .await?;
        Ok(Response::new(AuthRoleDeleteResponse { header }))
    }

    async fn role_grant_permission(
        &self,
        request: Request<AuthRoleGrantPermissionRequest>,
    ) -> Result<Response<AuthRoleGrantPermissionResponse>, Status> {
        let header = self
            .change(request, |command, request| {
                command.auth_role_grant_permission = Some(request);
            })
            .await?;
        Ok(Response::new(AuthRoleGrantPermissionResponse { header }))
    }

    async fn role_revoke_permission(
        &self,
        request: Request<AuthRoleRevokePermissionRequest>,
    ) -> Result<Response<AuthRoleRevokePermissionResponse>, Status> {
        let header = self
            .change(request, |command, request| {
                command.auth_role_revoke_permission = Some(request);
            })
            .await?;
        Ok(Response::new(AuthRoleRevokePermissionResponse { header }))
    }
}
