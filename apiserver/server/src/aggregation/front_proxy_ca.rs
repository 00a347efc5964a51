//! The front proxy's CA in the store.
//!
//! Its key allows impersonating any user to aggregated servers.
//! So it is stored outside all API resources, and is encrypted like a Secret.

use crate::state::State;
use crate::store::{Codec, Put};
use apiserver_core::ApiError;
use bytes::Bytes;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use support::Random;
use trireme_tls::{CertificateAuthority, TlsError};

/// The CA that all API servers of a cluster share.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrontProxyCa {
    /// The CA certificates that aggregated servers trust. The first one matches this CA's private key.
    pub cert_pem: String,
    pub key_pem: String,
}

impl FrontProxyCa {
    /// The store key of the CA.
    pub const KEY: &str = "/registry/trireme/keys/front-proxy-ca";

    /// Generates a new CA.
    pub fn generate(now: Timestamp) -> Result<Self, TlsError> {
        let ca = CertificateAuthority::generate("trireme-front-proxy-ca", now)?;
        Ok(Self {
            cert_pem: ca.cert_pem().to_owned(),
            key_pem: ca.key_pem().to_owned(),
        })
    }

    /// Decrypts the CA from a stored value. Returns `None` if the value is corrupt or none of
    /// `keys` decrypts it.
    pub fn open(value: Bytes, keys: &[[u8; 32]], random: &Random) -> Option<Self> {
        let opened = Codec::new(keys, random.clone()).open(Self::KEY.as_bytes(), &value);
        serde_json::from_slice(&opened.ok()?).ok()
    }

    /// Serializes the CA for the store, encrypted with the first of `keys`.
    pub fn seal(&self, keys: &[[u8; 32]], random: &Random) -> Bytes {
        Codec::new(keys, random.clone()).seal(Self::KEY, &self.to_json())
    }

    /// Reads the CA from the store, or creates it if it doesn't exist.
    pub(super) async fn load(state: &State) -> Result<Self, ApiError> {
        loop {
            let (found, _) = state.store.get(Self::KEY).await?;
            if let Some(stored) = found {
                // The parser's error is dropped, because it may quote the private key.
                return serde_json::from_slice(&stored.value).map_err(|_| {
                    ApiError::internal(format!("the front proxy's CA at {} is corrupt", Self::KEY))
                });
            }
            let new = Self::generate(state.now()).map_err(ApiError::internal)?;
            if let Put::Done { .. } = state.store.put(Self::KEY, &new.to_json(), 0, 0).await? {
                return Ok(new);
            }
        }
    }

    fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("two strings are valid JSON")
    }
}
