//! The client certificates that API servers present to aggregated servers. A dedicated CA signs them.
//!
//! The CA certificate and the header names are published in the ConfigMap
//! `extension-apiserver-authentication`, which aggregated servers watch.

use super::FrontProxyCa;
use crate::migrations::delete_front_proxy_secret;
use crate::objects::fetch;
use crate::state::State;
use crate::verbs::change_existing;
use crate::writer::Writer;
use apiserver_core::ApiError;
use jsontree::{Value, json};
use kubeview::View;
use kubeview::core_v1::ConfigMap;
use std::sync::Arc;
use std::time::Duration;
use trireme_tls::{CertificateAuthority, CertificateRequest, Issuance, PeerIdentity, Start, Usage};

const NAMESPACE: &str = "kube-system";
const CONFIG: &str = "extension-apiserver-authentication";
const TRUSTED: &str = "requestheader-client-ca-file";
/// The only common name that aggregated servers accept from a front proxy.
const CLIENT: &str = "front-proxy-client";
/// The lifetime of the client certificate. Each start issues a new one.
const VALIDITY: Duration = Duration::from_hours(5 * 365 * 24);

/// Publishes the front proxy's CA, and issues this server's client certificate if the CA differs
/// from `in_use`, or a wrong clock has left one that isn't valid.
pub(super) async fn refresh(state: &State, in_use: &mut Option<FrontProxyCa>) -> Result<(), ApiError> {
    let ca = FrontProxyCa::load(state).await?;
    let own = state.aggregation.identity.read().clone();
    let own = own.and_then(|own| PeerIdentity::from_pem(&own.cert_pem));
    if in_use.as_ref() != Some(&ca) || !own.is_some_and(|own| own.is_valid_at(state.now())) {
        issue(state, &ca)?;
        *in_use = Some(ca.clone());
    }
    publish(state, &ca.cert_pem).await?;
    delete_front_proxy_secret(state).await
}

fn issue(state: &State, ca: &FrontProxyCa) -> Result<(), ApiError> {
    let issuer = CertificateAuthority::from_pem(&ca.cert_pem, &ca.key_pem).map_err(ApiError::internal)?;
    let request = CertificateRequest {
        common_name: CLIENT.to_owned(),
        organizations: Vec::new(),
        subject_alt_names: Vec::new(),
        usage: Usage::Client,
        validity: VALIDITY,
    };
    let when = Issuance {
        start: Start::WithIssuer,
        ..state.now().into()
    };
    let identity = issuer.issue(&request, when).map_err(ApiError::internal)?;
    let own = &state.aggregation.identity;
    *own.write() = Some(Arc::new(identity));
    Ok(())
}

/// Publishes the CA and the header names in the ConfigMap that aggregated servers read.
async fn publish(state: &State, ca_pem: &str) -> Result<(), ApiError> {
    let maps = state.built_in("", "configmaps")?;
    let published = fetch(state, &maps, NAMESPACE, CONFIG).await?;
    if ConfigMap::new(&published).data().get(TRUSTED).unwrap_or("") == ca_pem {
        return Ok(());
    }
    let mut writer = Writer::loopback(state.now());
    let change = |current: &Value| {
        let mut object = current.clone();
        for (key, value) in [
            (TRUSTED, ca_pem.to_owned()),
            ("requestheader-allowed-names", json!([CLIENT]).to_string()),
            (
                "requestheader-username-headers",
                json!(["X-Remote-User"]).to_string(),
            ),
            ("requestheader-uid-headers", json!(["X-Remote-Uid"]).to_string()),
            (
                "requestheader-group-headers",
                json!(["X-Remote-Group"]).to_string(),
            ),
            (
                "requestheader-extra-headers-prefix",
                json!(["X-Remote-Extra-"]).to_string(),
            ),
        ] {
            ConfigMap::edit(&mut object)
                .map_mut(ConfigMap::DATA)
                .insert(key.to_owned(), value.into());
        }
        Ok(object)
    };
    change_existing(state, &maps, &mut writer, NAMESPACE, CONFIG, change).await?;
    Ok(())
}
