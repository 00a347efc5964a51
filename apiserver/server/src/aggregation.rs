//! Aggregated API servers, which serve the group versions of APIServices.
//!
//! Every replica fetches the discovery documents of these servers, merges them into its own
//! discovery, and forwards requests with the name of the user (`X-Remote-User` and similar
//! headers) and a client certificate that only API servers have. A server that doesn't respond is
//! marked unavailable, but its resources stay in discovery.
//!
//! Follows kube-aggregator (Kubernetes 1.36).

mod availability;
mod front_proxy;
mod front_proxy_ca;
mod openapi;

pub use front_proxy_ca::FrontProxyCa;

use crate::backend::connect_to_service;
use crate::cache::{Filter, Start};
use crate::http::RequestBody;
use crate::http::Response;
use crate::state::{GroupVersion, Remote, State};
use crate::streaming::{proxy_request, refuse_redirect};
use crate::user::UserInfo;
use apiserver_core::discovery::Priority;
use apiserver_core::{ApiError, GroupVersionResource, Resource, tree, usage};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Request};
use jsontree::Value;
use kuberules::built_in::{self, Part};
use kubeview::View;
use kubeview::apiregistration_v1::APIService;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use support::BoxedIo;
use trireme_tls::ClientTls;

/// The interval between checks of all APIServices. A change of an APIService triggers a check at once.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The delay before a retry after a store error.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

impl Remote {
    /// Reads an APIService. Returns `None` for a local one, which has no Service.
    fn from_api_service(object: &Value) -> Option<Self> {
        let spec = APIService::new(object).spec();
        let service = spec.service().present()?;
        let bundle = STANDARD.decode(spec.ca_bundle()).unwrap_or_default();
        Some(Self {
            name: tree::name(object).to_owned(),
            group: spec.group().to_owned(),
            version: spec.version().to_owned(),
            priority: Priority {
                group: spec.group_priority_minimum(),
                version: spec.version_priority(),
            },
            namespace: service.namespace().to_owned(),
            service: service.name().to_owned(),
            port: service.port().unwrap_or(443),
            ca_pem: (!spec.insecure_skip_tls_verify()).then(|| String::from_utf8_lossy(&bundle).into_owned()),
            unavailable: Some("its availability hasn't been checked yet".to_owned()),
            described: None,
        })
    }

    /// Returns the DNS name that the server's certificate must have.
    fn host(&self) -> String {
        format!("{}.{}.svc", self.service, self.namespace)
    }

    async fn connect(&self, state: &State) -> Result<BoxedIo, ApiError> {
        let stream = connect_to_service(state, &self.namespace, &self.service, self.port).await?;
        let identity = state.aggregation.identity.read().clone();
        let alpn: &[&[u8]] = &[b"http/1.1"];
        let tls = match &self.ca_pem {
            Some(ca) => ClientTls::with_alpn(ca, identity.as_deref(), alpn),
            None => ClientTls::without_verification(identity.as_deref(), alpn),
        };
        let tls = tls.map_err(|error| ApiError::service_unavailable(format!("{}: {error}", self.name)))?;
        let address = format!("{}:{}", self.host(), self.port);
        let handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.connect(&address, stream));
        match handshake.await {
            Ok(Ok(stream)) => Ok(stream),
            Ok(Err(error)) => Err(ApiError::service_unavailable(format!(
                "error trying to reach service: {error}"
            ))),
            Err(_) => Err(ApiError::service_unavailable(
                "error trying to reach service: the TLS handshake timed out",
            )),
        }
    }
}

/// Proxies a request to the aggregated server for its path.
pub(crate) async fn proxy(
    state: &State,
    parts: Parts,
    body: RequestBody,
    user: &UserInfo,
) -> Result<Response, ApiError> {
    let remote = state
        .aggregation
        .remote_of(parts.uri.path())
        .ok_or_else(ApiError::path_not_found)?;
    if remote.unavailable.is_some() {
        return Err(ApiError::service_unavailable("service unavailable"));
    }
    let stream = remote.connect(state).await?;
    let target = parts
        .uri
        .path_and_query()
        .map_or("/", |target| target.as_str())
        .to_owned();
    let request = Request::from_parts(parts, body);
    proxy_request(
        state,
        stream,
        &remote.host(),
        &target,
        user_headers(user),
        request,
    )
    .await
    .and_then(refuse_redirect)
}

/// Returns the headers that identify the user to an aggregated server (`RequestHeader` authentication).
fn user_headers(user: &UserInfo) -> HeaderMap {
    let mut headers = HeaderMap::new();
    let mut add = |name: &str, value: &str| {
        if let (Ok(name), Ok(value)) = (
            HeaderName::from_bytes(name.as_bytes()),
            HeaderValue::from_bytes(value.as_bytes()),
        ) {
            headers.append(name, value);
        }
    };
    add("x-remote-user", &user.username);
    if !user.uid.is_empty() {
        add("x-remote-uid", &user.uid);
    }
    for group in &user.groups {
        add("x-remote-group", group);
    }
    for (key, values) in &user.extra {
        let name = format!(
            "x-remote-extra-{}",
            utf8_percent_encode(&key.to_lowercase(), NON_ALPHANUMERIC)
        );
        for value in values {
            add(&name, value);
        }
    }
    headers
}

/// Watches the APIServices until dropped.
pub(crate) async fn run(state: Arc<State>) {
    loop {
        if let Err(error) = sync_api_services(&state).await {
            // A 404 isn't logged: in a new cluster, the necessary objects are created a moment later.
            if error.code != 404 {
                tracing::warn!(%error, "failed to sync the APIServices; retrying");
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

async fn sync_api_services(state: &State) -> Result<(), ApiError> {
    let mut ca = None;
    let cache = state.filled("apiregistration.k8s.io", "apiservices").await?;
    let start = Start::After(cache.revision());
    let mut changes = cache.subscribe(start, Filter::default())?.queue;
    let namespaces = state.filled("", "namespaces").await?;
    let with_list = Filter::for_object("", built_in::NAMESPACE);
    let mut switches = namespaces
        .subscribe(Start::After(namespaces.revision()), with_list)?
        .queue;
    loop {
        // Only simulations run without TLS. They skip the front proxy's CA, because generating keys isn't
        // deterministic.
        if state.config.serving.is_some() {
            match front_proxy::refresh(state, &mut ca).await {
                Ok(()) => {}
                Err(error) if error.code == 404 => return Err(error),
                Err(error) => tracing::warn!(%error, "failed to refresh the front proxy's CA"),
            }
        }
        let mut remotes = Vec::new();
        let mut locals = Vec::new();
        for entry in cache.list(&Filter::default()).0.iter() {
            let object = entry.shared();
            match Remote::from_api_service(&object) {
                Some(remote) => remotes.push(remote),
                None => locals.push(tree::name(&object).to_owned()),
            }
        }
        check_all(state, remotes, locals).await?;
        tokio::select! {
            change = changes.recv() => if change.is_none() {
                return Ok(());
            },
            change = switches.recv() => if change.is_none() {
                return Ok(());
            },
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
        }
        while changes.try_recv().is_ok() {}
    }
}

/// Lists new APIServices as stale until their first check has ended, so that no client takes their
/// resources for absent.
fn announce(state: &State, remotes: &[Remote]) {
    let mut known = state.aggregation.remotes.write();
    for remote in remotes {
        let key = (remote.group.clone(), remote.version.clone());
        if !known.contains_key(&key) {
            Arc::make_mut(&mut known).insert(key, remote.clone());
        }
    }
}

/// Checks all aggregated servers and updates the registry with their resources. `locals` are the names of the
/// APIServices that this server serves itself.
async fn check_all(state: &State, remotes: Vec<Remote>, locals: Vec<String>) -> Result<(), ApiError> {
    announce(state, &remotes);
    let checks = futures::future::join_all(remotes.into_iter().map(|mut remote| async move {
        let (result, described) = tokio::join!(biased;
            availability::discover(state, &remote),
            availability::describe(state, &remote),
        );
        remote.described = described;
        if let Err(error) = availability::write_condition(state, &remote.name, &result).await {
            tracing::debug!(name = %remote.name, %error, "failed to update the Available condition of an APIService");
        }
        remote.unavailable = result
            .as_ref()
            .err()
            .map(|unavailable| unavailable.message.clone());
        (remote, result)
    }));
    let checks = checks.await;
    let reasons = checks.iter().map(|(remote, result)| {
        let reason = result.as_ref().err().map(|unavailable| unavailable.reason);
        (remote.name.clone(), reason)
    });
    let locals = locals.into_iter().map(|name| (name, None));
    state.aggregation.availability.record(reasons.chain(locals));
    let mut known = BTreeMap::new();
    let mut found: BTreeMap<GroupVersion, Option<Vec<Resource>>> = BTreeMap::new();
    for (remote, resources) in checks {
        let key = (remote.group.clone(), remote.version.clone());
        found.insert(key.clone(), resources.ok());
        known.insert(key, remote);
    }
    // The built-in `metrics.k8s.io` needs a client certificate for the node agents.
    // It stays as it is while the list of disabled parts is unknown.
    let is_off = state
        .disabled_parts()
        .map(|disabled| disabled.contains(Part::Metrics));
    if state.config.kubelet.is_some() && is_off != Some(true) {
        let group_version = (usage::GROUP.to_owned(), usage::VERSION.to_owned());
        found
            .entry(group_version)
            .or_insert_with(|| is_off.map(|_| crate::usage::resources()));
    }
    let registry = state.registry();
    let present: Vec<GroupVersionResource> = registry
        .iter()
        .filter(|resource| resource.aggregated)
        .map(|resource| resource.gvr.clone())
        .collect();
    let wanted: Vec<&Resource> = found.values().flatten().flatten().collect();
    // The resources of a server that doesn't respond stay registered.
    let silent = |gvr: &GroupVersionResource| {
        matches!(found.get(&(gvr.group.clone(), gvr.version.clone())), Some(None))
    };
    let gone: Vec<&GroupVersionResource> = present
        .iter()
        .filter(|gvr| !silent(gvr) && !wanted.iter().any(|resource| resource.gvr == **gvr))
        .collect();
    let new: Vec<&&Resource> = wanted
        .iter()
        .filter(|resource| {
            registry.get(&resource.gvr).is_none_or(|known| {
                known.aggregated
                    && (known.verbs != resource.verbs || known.subresources != resource.subresources)
            })
        })
        .collect();
    if !gone.is_empty() || !new.is_empty() {
        state.change_registry(|registry| {
            for gvr in gone {
                registry.remove(gvr);
            }
            for resource in new {
                registry.insert((**resource).clone());
            }
        });
    }
    *state.aggregation.remotes.write() = Arc::new(known.clone());
    if openapi::update(state, &known).await {
        // Any call of `change_registry`, even one that changes nothing, invalidates the cached
        // OpenAPI documents.
        state.change_registry(|_| {});
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{UserInfo, user_headers};

    #[test]
    fn an_identity_that_is_not_ascii_is_passed_on() {
        let user = UserInfo {
            username: "zoë".to_owned(),
            groups: vec!["開発".to_owned()],
            ..UserInfo::default()
        };
        let headers = user_headers(&user);
        assert_eq!(headers["x-remote-user"].as_bytes(), "zoë".as_bytes());
        assert_eq!(headers["x-remote-group"].as_bytes(), "開発".as_bytes());
    }
}
