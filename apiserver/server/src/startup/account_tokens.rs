//! Populates Secrets of type `kubernetes.io/service-account-token` with a token that doesn't expire.
//!
//! Upstream's controller manager does this (pkg/controller/serviceaccount/tokens_controller.go, Kubernetes
//! 1.36). Here every API server does, because only they have the signing key; the first write wins. A Secret
//! stays empty until its service account exists, and is deleted when that account is deleted.

use crate::cache::{Change, Entry, Event, Filter, Start, Subscription};
use crate::objects::fetch_for_update;
use crate::state::State;
use crate::verbs::{change_existing, delete_object};
use crate::writer::Writer;
use apiserver_core::options::DeleteOptions;
use apiserver_core::{ApiError, Reason, tree};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jsontree::{Value, json};
use kubeview::View;
use kubeview::core_v1::Secret;
use kubeview::meta_v1::ObjectMeta;
use std::sync::Arc;
use std::time::Duration;

const KIND: &str = "kubernetes.io/service-account-token";
const ACCOUNT: &str = "kubernetes.io/service-account.name";
const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";

/// Watches token Secrets and service accounts, and populates the Secrets, until dropped.
pub(crate) async fn sync_token_secrets(state: &State) {
    loop {
        if let (Some(mut secrets), Some(mut accounts)) = (
            subscribe(state, "secrets", token_secrets()).await,
            subscribe(state, "serviceaccounts", Filter::default()).await,
        ) {
            for (_, event) in &secrets.initial {
                secret_changed(state, event).await;
            }
            // A queue closes when its cache loses its history. The outer loop then subscribes again.
            loop {
                tokio::select! {
                    biased;
                    event = secrets.queue.recv() => match event {
                        Some((Change::Deleted, _)) => {}
                        Some((_, event)) => secret_changed(state, &event).await,
                        None => break,
                    },
                    event = accounts.queue.recv() => match event {
                        Some((Change::Modified, _)) => {}
                        Some((_, event)) => account_changed(state, &event).await,
                        None => break,
                    },
                }
            }
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

fn token_secrets() -> Filter {
    Filter {
        fields: Some(Arc::new(|entry: &Entry| {
            entry.fields.get("type").is_some_and(|kind| kind == KIND)
        })),
        ..Filter::default()
    }
}

async fn subscribe(state: &State, resource: &str, filter: Filter) -> Option<Subscription> {
    let cache = state.filled("", resource).await.ok()?;
    cache.subscribe(Start::Snapshot, filter).ok()
}

async fn secret_changed(state: &State, event: &Event) {
    if let Some(entry) = &event.current {
        let secret = entry.value();
        if let Err(error) = fill(state, &secret).await {
            tracing::warn!(%error, secret = %entry.key, "failed to sync a service account token Secret");
        }
    }
}

/// Syncs the token Secrets of a service account that was created or deleted.
async fn account_changed(state: &State, event: &Event) {
    let Some(account) = event.current.as_ref().or(event.previous.as_ref()) else {
        return;
    };
    let Ok(secrets) = state.filled("", "secrets").await else {
        return;
    };
    let filter = Filter {
        namespace: Some(account.namespace.clone()),
        ..token_secrets()
    };
    for entry in secrets.list(&filter).0 {
        let secret = entry.value();
        if tree::annotation(&secret, ACCOUNT) != Some(account.name.as_str()) {
            continue;
        }
        if let Err(error) = fill(state, &secret).await {
            tracing::warn!(%error, secret = %entry.key, "failed to sync a service account token Secret");
        }
    }
}

/// Returns the Secret with `token`, `ca.crt`, `namespace` and the account's UID filled in, or `None` if
/// nothing changes.
fn completed(secret: &Value, uid: &str, ca: &str, token: impl FnOnce() -> Option<String>) -> Option<Value> {
    let mut new = secret.clone();
    let data = |key: &str| Secret::new(secret).data().get(key).unwrap_or("");
    let mut edit = Secret::edit(&mut new);
    let mut set = |key: &str, value: &str| {
        let encoded = STANDARD.encode(value);
        if data(key) != encoded {
            edit.map_mut(Secret::DATA).insert(key.to_owned(), encoded.into());
        }
    };
    set("ca.crt", ca);
    set("namespace", tree::namespace(secret));
    if data("token").is_empty() {
        set("token", &token()?);
    }
    if tree::annotation(secret, ACCOUNT_UID) != Some(uid) {
        edit.metadata()
            .map_mut(ObjectMeta::ANNOTATIONS)
            .insert(ACCOUNT_UID.to_owned(), uid.into());
    }
    (new != *secret).then_some(new)
}

async fn fill(state: &State, secret: &Value) -> Result<(), ApiError> {
    let namespace = tree::namespace(secret);
    let name = tree::name(secret);
    let account = tree::annotation(secret, ACCOUNT).unwrap_or_default();
    if account.is_empty() || Secret::new(secret).metadata().deletion_timestamp().is_some() {
        return Ok(());
    }
    let accounts = state.built_in("", "serviceaccounts")?;
    let secrets = state.built_in("", "secrets")?;
    let found = fetch_for_update(state, &accounts, namespace, account).await?;
    let known = tree::annotation(secret, ACCOUNT_UID);
    let uid = found.map(|(account, ..)| tree::uid(&account).to_owned());
    let mut writer = Writer::loopback(state.now());
    let Some(uid) = uid.filter(|uid| known.is_none_or(|known| known == uid)) else {
        if known.is_some() {
            // The Secret's service account was deleted.
            // A new account with the same name doesn't inherit the token.
            let options =
                DeleteOptions::read("", Some(&json!({"preconditions": {"uid": tree::uid(secret)}})))?;
            let gone = delete_object(state, &secrets, &mut writer, namespace, name, &options).await;
            return match gone {
                Err(error) if !matches!(error.reason, Reason::NotFound | Reason::Conflict) => Err(error),
                _ => Ok(()),
            };
        }
        return Ok(());
    };
    let ca = &state.config.client_ca_pem;
    let token = || state.tokens.sign_for_secret(namespace, account, &uid, name).ok();
    if completed(secret, &uid, ca, || Some(String::new())).is_none() {
        return Ok(());
    }
    let change = |current: &Value| Ok(completed(current, &uid, ca, token).unwrap_or_else(|| current.clone()));
    match change_existing(state, &secrets, &mut writer, namespace, name, change).await {
        // Another replica updated the Secret first, or it was deleted.
        Err(error) if matches!(error.reason, Reason::NotFound | Reason::Conflict) => Ok(()),
        done => done.map(drop),
    }
}

#[cfg(test)]
mod tests {
    use super::completed;
    use jsontree::json;

    #[test]
    fn a_secret_gets_what_it_lacks_and_keeps_its_token() {
        let secret = json!({"metadata": {"name": "s", "namespace": "n"}});
        let filled = completed(&secret, "u", "CA", || Some("T".to_owned())).expect("a change");
        assert_eq!(
            filled["data"],
            json!({"ca.crt": "Q0E=", "namespace": "bg==", "token": "VA=="})
        );
        assert_eq!(completed(&filled, "u", "CA", || Some("other".to_owned())), None);
        let renewed = completed(&filled, "u", "CB", || None).expect("a change");
        assert_eq!(
            (&renewed["data"]["ca.crt"], &renewed["data"]["token"]),
            (&json!("Q0I="), &json!("VA=="))
        );
    }
}
