//! The front-proxy CA, for calls to aggregated API servers.
//! It is kept in the store, from which the API servers reload and publish it.

use super::authorities::Key;
use anyhow::ensure;
use apiserver_server::FrontProxyCa;
use std::path::Path;
use support::Env;
use trireme_config::pki::Pki;
use trireme_config::store::StoreClient;

/// Reads the current front-proxy CA, if there is one. If the stored CA can't be decrypted, returns a newly
/// generated one, so that a rotation replaces the unreadable CA.
pub async fn read(env: &Env, store: &StoreClient, pki: &Path) -> anyhow::Result<Option<Key>> {
    let Some(stored) = store.bytes(FrontProxyCa::KEY).await? else {
        return Ok(None);
    };
    let ca = match FrontProxyCa::open(stored.content, &Pki::new(pki).encryption_keys()?, &env.random) {
        Some(ca) => ca,
        None => FrontProxyCa::generate(env.clock.now())?,
    };
    Ok(Some(Key {
        public: ca.cert_pem,
        private: ca.key_pem,
    }))
}

/// Replaces the front-proxy CA in the store.
///
/// # Errors
/// Fails if the store doesn't respond, or the CA was changed concurrently.
pub async fn write(env: &Env, store: &StoreClient, pki: &Path, key: Key) -> anyhow::Result<()> {
    let ca = FrontProxyCa {
        cert_pem: key.public,
        key_pem: key.private,
    };
    let value = ca.seal(&Pki::new(pki).encryption_keys()?, &env.random);
    let revision = store
        .bytes(FrontProxyCa::KEY)
        .await?
        .map_or(0, |stored| stored.revision);
    let replaced = store.replace_bytes(FrontProxyCa::KEY, revision, &value).await?;
    ensure!(
        replaced,
        "the front proxy's CA was changed at the same time by another writer"
    );
    Ok(())
}
