//! Reads the node's `registries.yaml`, and reloads it when it changes.

use nodeagent_core::{Registries, RegistriesError, RegistriesFile};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Where the settings for registries come from.
#[derive(Debug, Clone, Default)]
pub struct RegistrySources {
    /// A `registries.yaml`, which need not exist.
    pub file: Option<PathBuf>,
    /// Maps a registry host, such as `docker.io` or `_default`, to the URL of the mirror that replaces it.
    pub mirrors: BTreeMap<String, String>,
}

#[derive(Debug, thiserror::Error)]
pub enum RegistrySettingsError {
    #[error("failed to read {}", .0.display())]
    Read(PathBuf, #[source] io::Error),
    #[error("failed to parse {}", .0.display())]
    Parse(PathBuf, #[source] yaml::Error),
    #[error("invalid settings for registries")]
    Invalid(#[from] RegistriesError),
    #[error("{0} has no certificate or key in PEM format")]
    NotPem(String),
    #[error(
        "mirrors, TLS settings and proxies for registries apply only to the agent's own containerd; \
         with --container-runtime-endpoint, put them into that runtime's configuration"
    )]
    ForeignRuntime,
}

impl RegistrySources {
    /// Loads and validates the settings. `is_external` means that the agent doesn't configure the runtime.
    ///
    /// # Errors
    /// When the file or one that it names is unreadable or invalid, or a setting would have no effect.
    pub fn load(&self, is_external: bool) -> Result<Registries, RegistrySettingsError> {
        let registries = Registries::new(self.read()?, &self.mirrors)?;
        if is_external && registries.configure_the_runtime() {
            return Err(RegistrySettingsError::ForeignRuntime);
        }
        for path in registries.files() {
            let text =
                std::fs::read(path).map_err(|error| RegistrySettingsError::Read(path.into(), error))?;
            if !pem::parse_many(text).is_ok_and(|blocks| !blocks.is_empty()) {
                return Err(RegistrySettingsError::NotPem(path.clone()));
            }
        }
        Ok(registries)
    }

    fn read(&self) -> Result<RegistriesFile, RegistrySettingsError> {
        let Some(path) = &self.file else {
            return Ok(RegistriesFile::default());
        };
        match std::fs::read(path) {
            Ok(text) => {
                yaml::from_slice_strict(&text).map_err(|e| RegistrySettingsError::Parse(path.clone(), e))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(RegistriesFile::default()),
            Err(error) => Err(RegistrySettingsError::Read(path.clone(), error)),
        }
    }
}

/// Reloads the file into `current` until dropped. While the file is invalid, the last valid settings stay.
pub async fn reload(sources: &RegistrySources, is_external: bool, current: &watch::Sender<Registries>) {
    let mut reported = None;
    loop {
        sleep(CHECK_INTERVAL).await;
        match sources.load(is_external) {
            Ok(next) => {
                reported = None;
                if *current.borrow() != next {
                    tracing::info!("the settings for registries have changed");
                    current.send_replace(next);
                }
            }
            Err(error) => {
                let error = format!("{:#}", anyhow::Error::new(error));
                if reported.as_ref() != Some(&error) {
                    tracing::error!(error, "failed to reload the settings for registries");
                }
                reported = Some(error);
            }
        }
    }
}
