//! Encrypts the Secrets in the store with the new key, once all API servers write with it.

use apiserver_server::{SEALED_PREFIXES, reseal};
use std::path::Path;
use support::Random;
use trireme_config::pki::Pki;
use trireme_config::store::Notes;

/// Leaves no value behind that needs another key than the first one in the folder, not even in the store's history. Can be
/// interrupted and run again at any time. Gives the names of values that no key decrypts; nobody could read them before
/// either.
///
/// # Errors
/// When the store doesn't answer.
pub async fn encrypt_anew(store: &Notes, pki: &Path, random: &Random) -> anyhow::Result<Vec<String>> {
    let mut unreadable = Vec::new();
    let keys = Pki::new(pki).encryption_keys()?;
    for folder in SEALED_PREFIXES {
        for key in store.keys(folder).await? {
            while let Some(found) = store.bytes(&key).await? {
                let anew = match reseal(&keys, random, &key, &found.content) {
                    Ok(Some(anew)) => anew,
                    Ok(None) => break,
                    Err(_) => {
                        unreadable.push(key.clone());
                        break;
                    }
                };
                // An API server may have written it meanwhile.
                if store.replace_bytes(&key, found.revision, &anew).await? {
                    break;
                }
            }
        }
    }
    store.forget_history().await?;
    Ok(unreadable)
}
