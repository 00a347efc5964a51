//! Image credential providers: programs such as `ecr-credential-provider`, which give the node
//! passwords for registries.
//!
//! Follows `pkg/credentialprovider/plugin` (1.36), without the tokens of service accounts.
//! Passwords stay in memory, and no error quotes a response.

mod configuration;
#[cfg(test)]
mod tests;

pub use configuration::ConfigurationError;

use crate::programs::command;
use configuration::{Settings, cache_duration};
use nodeagent_core::{Keyring, RegistryAuth, image_matches, registry_of, repository_of};
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;
use std::{fmt, io};
use tokio::process::Command;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Pods choose the images. Beyond this number of responses, a provider's oldest is forgotten.
const MAX_CACHED: usize = 256;
const GLOBAL: &str = "";

#[derive(Default)]
pub struct CredentialProviders(Vec<Provider>);

struct Provider {
    settings: Settings,
    /// It is locked while the program runs, so that concurrent pulls share a response.
    cache: Mutex<Vec<Response>>,
}

#[derive(Clone)]
struct Response {
    /// The repository or registry that the response is valid for, or [`GLOBAL`].
    key: String,
    expires_at: Instant,
    /// Credentials by image pattern.
    credentials: Vec<(String, RegistryAuth)>,
}

#[derive(Debug, thiserror::Error)]
enum RunError {
    #[error(transparent)]
    Failed(#[from] io::Error),
    #[error("the program timed out")]
    TimedOut,
    #[error("the response has no valid `{0}`")]
    Response(&'static str),
}

impl CredentialProviders {
    /// Reads a `CredentialProviderConfig`, or a directory of them.
    ///
    /// # Errors
    /// When a file is unreadable or invalid, or a provider's program isn't in `bin_dir`.
    pub fn load(path: &Path, bin_dir: &Path) -> Result<Self, ConfigurationError> {
        let provider = |settings| Provider {
            settings,
            cache: Mutex::default(),
        };
        Ok(Self(
            configuration::load(path, bin_dir)?
                .into_iter()
                .map(provider)
                .collect(),
        ))
    }

    /// Returns the credentials to try for an image. A provider that fails is logged and skipped.
    pub async fn lookup(&self, image: &str) -> Vec<RegistryAuth> {
        let mut keyring = Keyring::default();
        for provider in &self.0 {
            let Settings {
                program, patterns, ..
            } = &provider.settings;
            if !patterns.iter().any(|pattern| image_matches(pattern, image)) {
                continue;
            }
            match provider.provide(&repository_of(image)).await {
                Ok(response) => {
                    for (pattern, auth) in response.credentials {
                        keyring.insert(&pattern, auth, ());
                    }
                }
                Err(error) => {
                    tracing::warn!(%error, image, "failed to get credentials from {}", program.display())
                }
            }
        }
        keyring
            .lookup(image)
            .into_iter()
            .map(|(auth, ())| auth.clone())
            .collect()
    }
}

/// Arguments and variables are left out, because they may hold secrets.
impl fmt::Debug for CredentialProviders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.0.iter().map(|provider| &provider.settings.program))
            .finish()
    }
}

impl Provider {
    async fn provide(&self, repository: &str) -> Result<Response, RunError> {
        let mut cache = self.cache.lock().await;
        cache.retain(|response| Instant::now() < response.expires_at);
        for key in [repository, registry_of(repository), GLOBAL] {
            if let Some(response) = cache.iter().find(|response| response.key == key) {
                return Ok(response.clone());
            }
        }
        let response = self.read(&self.run(repository).await?, repository)?;
        cache.insert(0, response.clone());
        cache.truncate(MAX_CACHED);
        Ok(response)
    }

    async fn run(&self, repository: &str) -> Result<String, RunError> {
        let settings = &self.settings;
        let request = json!({"apiVersion": settings.api_version, "kind": "CredentialProviderRequest", "image": repository});
        let mut program = Command::new(&settings.program);
        program.args(&settings.args).env_remove("NOTIFY_SOCKET");
        for variable in &settings.env {
            program.env(&variable.name, &variable.value);
        }
        let ended = timeout(
            TIMEOUT,
            command::run(&mut program, format!("{request}\n").as_bytes()),
        )
        .await;
        Ok(ended.map_err(|_| RunError::TimedOut)??.checked()?)
    }

    fn read(&self, output: &str, repository: &str) -> Result<Response, RunError> {
        let response: Value = output.parse().unwrap_or_default();
        for (field, expected) in [
            ("apiVersion", &*self.settings.api_version),
            ("kind", "CredentialProviderResponse"),
        ] {
            if response[field] != expected {
                return Err(RunError::Response(field));
            }
        }
        let key = match response["cacheKeyType"].as_str() {
            Some("Image") => repository,
            Some("Registry") => registry_of(repository),
            Some("Global") => GLOBAL,
            _ => return Err(RunError::Response("cacheKeyType")),
        };
        let lifetime = match &response["cacheDuration"] {
            Value::Null => self.settings.default_cache_duration,
            given => given
                .as_str()
                .and_then(cache_duration)
                .ok_or(RunError::Response("cacheDuration"))?,
        };
        let entries = response["auth"].as_object().into_iter().flatten();
        let credentials = entries.map(|(pattern, entry)| {
            let text = |field: &str| entry[field].as_str().unwrap_or_default().to_owned();
            let auth = RegistryAuth {
                username: text("username"),
                password: text("password"),
                ..RegistryAuth::default()
            };
            (pattern.clone(), auth)
        });
        Ok(Response {
            key: key.to_owned(),
            expires_at: Instant::now() + lifetime,
            credentials: credentials.collect(),
        })
    }
}
