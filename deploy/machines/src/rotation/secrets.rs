//! Encrypts the Secrets in the store with the new key, once all API servers write with it.

use apiserver_server::{Codec, SEALED_PREFIXES};
use trireme_config::store::StoreClient;

/// Re-encrypts all stored values with the first encryption key, then compacts the store so that its history
/// needs no old key either. It is safe to interrupt and run again. Returns the store keys of values that no
/// key decrypts; these were already unreadable.
pub async fn encrypt_anew(store: &StoreClient, codec: &Codec) -> anyhow::Result<Vec<String>> {
    let mut unreadable = Vec::new();
    for directory in SEALED_PREFIXES {
        for key in store.keys(directory).await? {
            while let Some(found) = store.bytes(&key).await? {
                let anew = match codec.reseal(&key, &found.content) {
                    Ok(Some(anew)) => anew,
                    Ok(None) => break,
                    Err(_) => {
                        unreadable.push(key.clone());
                        break;
                    }
                };
                // If an API server has written the value in the meantime, read it again.
                if store.replace_bytes(&key, found.revision, &anew).await? {
                    break;
                }
            }
        }
    }
    store.compact().await?;
    Ok(unreadable)
}
