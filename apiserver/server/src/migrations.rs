//! Converts what releases before 0.4.0 have left in the store.
//!
//! - The Secret `kube-system/front-proxy-ca` is deleted.
//!
//! No number records this, because a restore can bring the data back while a server runs. Objects that merely
//! lack a default aren't converted: the readers of stored objects accept them.

use crate::objects::fetch;
use crate::state::State;
use crate::verbs::delete_object;
use crate::writer::Writer;
use apiserver_core::ApiError;
use apiserver_core::options::DeleteOptions;

/// Deletes the Secret that held the front proxy's CA, where many users could read its key.
/// Call it once aggregated servers have been told to trust the present CA instead.
pub(crate) async fn delete_front_proxy_secret(state: &State) -> Result<(), ApiError> {
    const NAMESPACE: &str = "kube-system";
    const NAME: &str = "front-proxy-ca";
    let secrets = state.built_in("", "secrets")?;
    match fetch(state, &secrets, NAMESPACE, NAME).await {
        Err(error) if error.code == 404 => return Ok(()),
        found => found?,
    };
    let mut writer = Writer::loopback(state.now());
    let options = DeleteOptions::default();
    delete_object(state, &secrets, &mut writer, NAMESPACE, NAME, &options).await?;
    Ok(())
}
