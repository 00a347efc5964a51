//! Identifies the user of a request and checks its permissions.

use crate::auth::{AuthError, Jwt, Origin, Passwords, TokenOptions, index_of, new_prefix};
use crate::config::MemberConfig;
use crate::read_barrier::ReadBarrier;
use crate::status;
use crate::store::Store;
use kvstore_core::{Authorizer, Read, Rejection};
use kvstore_storage::SyncStyle;
use proto::etcdserverpb::{RangeRequest, RequestHeader};
use std::sync::Arc;
use support::Env;
use tonic::{Request, Status};

/// The user, as identified by a valid token or a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    pub username: String,
    /// The auth revision that the caller's token is bound to. If `None`, the current auth revision applies.
    pub revision: Option<u64>,
}

enum Provider {
    Simple,
    Jwt(Jwt),
    None,
}

/// The kind of tokens, and how passwords are hashed.
pub struct Settings {
    provider: Provider,
    client_cert_auth: bool,
    env: Env,
    passwords: Passwords,
}

impl Settings {
    /// # Errors
    /// When the settings are invalid or a key can't be read.
    pub fn new(config: &MemberConfig, env: &Env, style: SyncStyle) -> Result<Self, AuthError> {
        let provider = match TokenOptions::parse(&config.auth_token)? {
            TokenOptions::Simple => Provider::Simple,
            TokenOptions::Jwt(options) => Provider::Jwt(Jwt::new(&options, Arc::clone(&env.clock))?),
            TokenOptions::None => Provider::None,
        };
        Ok(Self {
            passwords: Passwords::new(config.bcrypt_cost, env.random.clone(), style),
            provider,
            client_cert_auth: config.client_cert_auth,
            env: env.clone(),
        })
    }
}

/// Identifies and authorizes users; cheap to clone.
#[derive(Clone)]
pub struct Access {
    settings: Arc<Settings>,
    store: Arc<Store>,
    barrier: ReadBarrier,
}

impl Access {
    pub fn new(settings: Arc<Settings>, store: Arc<Store>, barrier: ReadBarrier) -> Self {
        Self {
            settings,
            store,
            barrier,
        }
    }

    pub fn passwords(&self) -> &Passwords {
        &self.settings.passwords
    }

    /// The user of `request`; `None` if the client is unauthenticated or auth is disabled.
    ///
    /// # Errors
    /// `invalid auth token` if the token is unknown or has expired.
    pub async fn caller_of<T>(&self, request: &Request<T>) -> Result<Option<Caller>, Status> {
        if !self.store.auth.enabled() {
            return Ok(None);
        }
        self.caller(&Origin::from_request(request)).await
    }

    /// Like [`Access::caller_of`], for the requests of a stream.
    ///
    /// # Errors
    /// `invalid auth token` if the token is unknown or has expired.
    pub async fn caller(&self, origin: &Origin) -> Result<Option<Caller>, Status> {
        if !self.store.auth.enabled() {
            return Ok(None);
        }
        if let Some(token) = &origin.token {
            return match self.bearer(token).await? {
                Some(caller) => Ok(Some(caller)),
                None => Err(status::rejected(Rejection::InvalidAuthToken)),
            };
        }
        let certificate = origin.certificate.as_ref();
        Ok(certificate
            .filter(|_| self.settings.client_cert_auth)
            .map(|certificate| Caller {
                username: certificate.common_name.clone(),
                revision: None,
            }))
    }

    async fn bearer(&self, token: &str) -> Result<Option<Caller>, Status> {
        Ok(match &self.settings.provider {
            Provider::None => None,
            Provider::Jwt(jwt) => jwt.check(token).map(|bearer| Caller {
                username: bearer.username,
                revision: Some(bearer.revision),
            }),
            Provider::Simple => {
                let Some(index) = index_of(token) else {
                    return Ok(None);
                };
                if index > self.store.applied.get() {
                    // Another member issued the token. Wait until everything committed so far is applied; if
                    // the token is still unknown then, no member issued it.
                    self.barrier.wait().await?;
                }
                self.store.auth.tokens.user(token).map(|username| Caller {
                    username,
                    revision: None,
                })
            }
        })
    }

    /// The authorizer for what `caller` reads from `view`; `None` while auth is disabled.
    /// Call it after taking the view.
    pub fn authorizer(&self, view: &dyn Read, caller: Option<&Caller>) -> Result<Option<Authorizer>, Status> {
        let username = caller.map(|caller| caller.username.as_str());
        let revision = caller.and_then(|caller| caller.revision);
        let authorizer = self.store.auth.authorizer(view, username, revision);
        authorizer.map_err(status::unreadable)
    }

    /// Rejects a range that `caller` may not read.
    ///
    /// # Errors
    /// `user name is empty`, `revision of auth store is old`, `permission denied`.
    pub fn check_range(
        &self,
        view: &dyn Read,
        caller: Option<&Caller>,
        request: &RangeRequest,
    ) -> Result<(), Status> {
        match self.authorizer(view, caller)? {
            Some(authorizer) => authorizer.range(request).map_err(status::rejected),
            None => Ok(()),
        }
    }

    /// The user and auth revision to attach to a command, which is authorized when it is applied.
    ///
    /// # Errors
    /// `invalid auth token` if the token is unknown or has expired.
    pub async fn header<T>(&self, request: &Request<T>) -> Result<Option<RequestHeader>, Status> {
        let caller = self.caller_of(request).await?;
        Ok(caller.map(|caller| RequestHeader {
            id: 0,
            auth_revision: caller.revision.unwrap_or_else(|| self.store.auth.revision()),
            username: caller.username,
        }))
    }

    /// Rejects unauthenticated clients while auth is enabled.
    ///
    /// # Errors
    /// `user name is empty`, `invalid auth token`.
    pub async fn require_user<T>(&self, request: &Request<T>) -> Result<(), Status> {
        if self.caller_of(request).await?.is_none() && self.store.auth.enabled() {
            return Err(status::rejected(Rejection::UserEmpty));
        }
        Ok(())
    }

    /// Rejects everyone except root.
    ///
    /// # Errors
    /// `user name is empty`, `invalid auth token`, `user name not found`, `permission denied`.
    pub async fn require_admin<T>(&self, request: &Request<T>) -> Result<(), Status> {
        if !self.store.auth.enabled() {
            return Ok(());
        }
        let caller = self.caller_of(request).await?;
        let view = self.store.view();
        match self.authorizer(&*view, caller.as_ref())? {
            Some(authorizer) => authorizer.admin().map_err(status::rejected),
            None => Ok(()),
        }
    }

    /// The random part of a new simple token, which is published through the log; empty for JWTs.
    ///
    /// # Errors
    /// When tokens are disabled.
    pub fn token_prefix(&self) -> Result<String, Status> {
        match &self.settings.provider {
            Provider::Simple => Ok(new_prefix(&self.settings.env.random)),
            Provider::Jwt(_) => Ok(String::new()),
            Provider::None => Err(status::rejected(Rejection::AuthFailed)),
        }
    }

    /// The token for a user who has logged in: `simple` for simple tokens, or a newly signed JWT.
    ///
    /// # Errors
    /// When there's no key to sign with.
    pub fn token(&self, simple: String, username: &str, revision: u64) -> Result<String, Status> {
        match &self.settings.provider {
            Provider::Jwt(jwt) => jwt
                .sign(username, revision)
                .map_err(|error| Status::unknown(error.to_string())),
            Provider::Simple | Provider::None => Ok(simple),
        }
    }
}
