//! Connects to one member, as configured by etcdctl's flags.

use crate::repeat::repeat_read;
use proto::etcdserverpb::AuthenticateRequest;
use proto::etcdserverpb::auth_client::AuthClient;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use std::path::{Path, PathBuf};
use support::Env;
use tonic::metadata::MetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};
use trireme_tls::{ClientTls, Identity, TlsError};

/// The maximum size of a received message. It is generous, because servers choose the size of their chunks.
const MAX_MESSAGE: usize = 64 << 20;

/// Why the connection failed.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("a snapshot is taken from a single member; got several endpoints: {0}")]
    SeveralEndpoints(String),
    #[error("failed to read {path}: {source}")]
    File { path: String, source: std::io::Error },
    #[error("an https endpoint needs --cacert")]
    MissingCa,
    #[error("invalid TLS certificates: {0}")]
    Tls(#[from] TlsError),
    #[error("--user {0:?} has no password: give `name:password` or --password")]
    NoPassword(String),
    #[error("failed to authenticate: {}", .0.message())]
    Authenticate(Status),
}

/// The address of a member, and the credentials for it.
#[derive(Debug, Clone, Default)]
pub struct ConnectOptions {
    /// `host:port`, with or without `http://` or `https://`.
    pub endpoint: String,
    pub cacert: Option<PathBuf>,
    /// Client certificate and key.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// `name` or `name:password`.
    pub user: Option<String>,
    pub password: Option<String>,
}

pub type Client = MaintenanceClient<InterceptedService<Channel, Token>>;

impl ConnectOptions {
    /// # Errors
    /// When flags contradict each other, or the member doesn't know the user.
    pub async fn client(&self, env: &Env) -> Result<Client, ConnectError> {
        let endpoint = self.endpoint.trim();
        if endpoint.contains(',') {
            return Err(ConnectError::SeveralEndpoints(endpoint.to_owned()));
        }
        let (scheme, address) = endpoint.split_once("://").unwrap_or(("", endpoint));
        let tls = match (&self.cacert, scheme) {
            (None, "https") => return Err(ConnectError::MissingCa),
            (None, _) | (Some(_), "http") => None,
            (Some(cacert), _) => Some(self.tls(cacert)?),
        };
        let channel = trireme_grpc::grpc_channel(env, address.trim_end_matches('/'), tls);
        let token = self.token(channel.clone()).await?;
        Ok(MaintenanceClient::with_interceptor(channel, token).max_decoding_message_size(MAX_MESSAGE))
    }

    fn tls(&self, cacert: &Path) -> Result<ClientTls, ConnectError> {
        let identity = match &self.identity {
            None => None,
            Some((cert, key)) => Some(Identity {
                cert_pem: read(cert)?,
                key_pem: read(key)?,
            }),
        };
        Ok(ClientTls::new(&read(cacert)?, identity.as_ref())?)
    }

    async fn token(&self, channel: Channel) -> Result<Token, ConnectError> {
        let Some(user) = &self.user else {
            return Ok(Token(None));
        };
        let (name, password) = match (user.split_once(':'), &self.password) {
            (_, Some(password)) => (user.as_str(), password.as_str()),
            (Some((name, password)), None) => (name, password),
            (None, None) => return Err(ConnectError::NoPassword(user.clone())),
        };
        let request = AuthenticateRequest {
            name: name.to_owned(),
            password: password.to_owned(),
        };
        let response = repeat_read(move || {
            let mut client = AuthClient::new(channel.clone());
            let request = request.clone();
            async move { client.authenticate(request).await }
        })
        .await;
        let token = response.map_err(ConnectError::Authenticate)?.into_inner().token;
        let value = token.parse().map_err(|_| {
            ConnectError::Authenticate(Status::internal("the token isn't a valid header value"))
        })?;
        Ok(Token(Some(value)))
    }
}

fn read(path: &Path) -> Result<String, ConnectError> {
    std::fs::read_to_string(path).map_err(|source| ConnectError::File {
        path: path.display().to_string(),
        source,
    })
}

/// An interceptor that adds the user's token to each request.
#[derive(Clone)]
pub struct Token(Option<MetadataValue<tonic::metadata::Ascii>>);

impl Interceptor for Token {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = &self.0 {
            request.metadata_mut().insert("token", token.clone());
        }
        Ok(request)
    }
}
