//! The CA for calls to aggregated API servers. It is in the store, where the API servers follow and publish it.

use super::authorities::Key;
use anyhow::ensure;
use apiserver_server::FrontProxyCa;
use std::path::Path;
use support::Env;
use trireme_config::pki::Pki;
use trireme_config::store::Notes;

/// The CA in use, if there is one. A new one stands in for one that can't be decrypted, so that a rotation repairs it.
///
/// # Errors
/// When the store doesn't answer.
pub async fn read(env: &Env, store: &Notes, pki: &Path) -> anyhow::Result<Option<Key>> {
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

/// # Errors
/// When the store doesn't answer, or the CA was changed at the same time.
pub async fn write(env: &Env, store: &Notes, pki: &Path, key: Key) -> anyhow::Result<()> {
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
    ensure!(replaced, "the front proxy's CA was changed at the same time");
    Ok(())
}
