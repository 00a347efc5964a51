//! Turns Services, EndpointSlices and the ConfigMap `kube-dns` into changes for a DNS server.

use super::protocol::Change;
use k8s_openapi::api::core::v1::{ConfigMap, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::ListParams;
use kube::{Api, Client};
use kubeclient::{Changes, Informer, Store};
use kuberules::built_in::{DNS_NAME, NAMESPACE};
use nodeagent_core::ZoneChange;
use std::time::Duration;
use support::Env;

/// How much longer than the zone the settings may take. A foreign API server may not let nodes read them.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(10);

pub fn watch_settings(client: &Client, env: &Env) -> Informer<ConfigMap> {
    let selection = ListParams::default().fields(&format!("metadata.name={DNS_NAME}"));
    Informer::new(Api::namespaced(client.clone(), NAMESPACE), selection, env)
}

pub struct Sources {
    pub services: Store<Service>,
    pub slices: Store<EndpointSlice>,
    pub settings: Store<ConfigMap>,
}

impl Sources {
    pub async fn synced(&self) {
        self.zone_synced().await;
        let _unreadable = tokio::time::timeout(SETTINGS_TIMEOUT, self.settings.synced()).await;
    }

    pub fn has_zone(&self) -> bool {
        self.services.is_synced() && self.slices.is_synced()
    }

    async fn zone_synced(&self) {
        self.services.synced().await;
        self.slices.synced().await;
    }

    /// Returns all that is there, and then every change.
    pub fn feed(&self) -> Feed<'_> {
        Feed {
            sources: self,
            services: self.services.subscribe(),
            slices: self.slices.subscribe(),
            settings: self.settings.subscribe(),
            is_complete: false,
        }
    }
}

pub struct Feed<'a> {
    sources: &'a Sources,
    services: Changes<Service>,
    slices: Changes<EndpointSlice>,
    settings: Changes<ConfigMap>,
    is_complete: bool,
}

impl Feed<'_> {
    /// Takes the changes that are there now.
    pub fn take(&mut self) -> Vec<Change> {
        let is_synced = self.sources.has_zone();
        let mut changes = Vec::new();
        while let Some(change) = self.services.try_recv() {
            changes.push(Change::Zone(ZoneChange::service(
                &change.key,
                change.new.as_deref(),
            )));
        }
        while let Some(change) = self.slices.try_recv() {
            changes.push(Change::Zone(ZoneChange::slice(
                &change.key,
                change.new.as_deref(),
            )));
        }
        while let Some(change) = self.settings.try_recv() {
            let data = change.new.and_then(|map| map.data.clone());
            changes.push(Change::Settings(data.unwrap_or_default()));
        }
        if is_synced && !self.is_complete {
            self.is_complete = true;
            changes.push(Change::Complete);
        }
        changes
    }

    /// Waits for a change. This method is cancel safe.
    pub async fn ready(&mut self) {
        tokio::select! {
            biased;
            () = self.services.ready() => {}
            () = self.slices.ready() => {}
            () = self.settings.ready() => {}
            () = self.sources.zone_synced(), if !self.is_complete => {}
        }
    }
}
