//! Maintains the default ServiceCIDR, and the Service `default/kubernetes` through which pods reach the API
//! servers. Source: `pkg/controlplane/controller/{defaultservicecidr,kubernetesservice}` (1.36).

use super::ensure::ensure_all;
use crate::state::State;
use crate::verbs::change_existing;
use crate::writer::Writer;
use apiserver_core::ApiError;
use apiserver_core::service_ip::first_ip;
use jsontree::{Value, json};

const NAME: &str = "kubernetes";
const NETWORKING: &str = "networking.k8s.io";

/// Creates both objects if they are missing.
pub(super) async fn ensure(state: &State) -> Result<(), ApiError> {
    let cidr = json!({"metadata": {"name": NAME}, "spec": {"cidrs": ranges(state)}});
    ensure_all(state, NETWORKING, "servicecidrs", vec![cidr]).await?;
    ensure_all(state, "", "services", vec![service(state)]).await
}

/// Creates the objects again after their deletion, and adds a newly configured IP family to the ServiceCIDR.
/// While nothing is to be done, it reads only caches.
pub(super) async fn restore(state: &State) -> Result<(), ApiError> {
    let services = state.filled("", "services").await?;
    let cidrs = state.filled(NETWORKING, "servicecidrs").await?;
    let (Some(cidr), Some(_)) = (cidrs.get(NAME), services.get("default/kubernetes")) else {
        return ensure(state).await;
    };
    let wanted = ranges(state);
    let lacks_family = |cidr: &Value| wanted.len() == 2 && cidr["spec"]["cidrs"] == json!([wanted[0]]);
    if !lacks_family(&cidr.shared()) {
        return Ok(());
    }
    let widen = |current: &Value| {
        let mut object = current.clone();
        if lacks_family(current) {
            object["spec"]["cidrs"] = json!(wanted);
        }
        Ok(object)
    };
    let resource = state.built_in(NETWORKING, "servicecidrs")?;
    change_existing(
        state,
        &resource,
        &mut Writer::loopback(state.now()),
        "",
        NAME,
        widen,
    )
    .await?;
    Ok(())
}

fn ranges(state: &State) -> Vec<String> {
    let ranges = state.config.service_networks().into_iter();
    ranges.map(|range| range.trunc().to_string()).collect()
}

fn service(state: &State) -> Value {
    let ip = first_ip(&state.config.service_cidr);
    let family = if ip.is_ipv4() { "IPv4" } else { "IPv6" };
    let ip = ip.to_string();
    let port = state.config.advertise_port.unwrap_or(6443);
    json!({
        "metadata": {"name": NAME, "namespace": "default",
            "labels": {"component": "apiserver", "provider": "kubernetes"}},
        "spec": {
            "type": "ClusterIP", "clusterIP": ip, "clusterIPs": [ip], "ipFamilies": [family],
            "ipFamilyPolicy": "SingleStack", "sessionAffinity": "None", "internalTrafficPolicy": "Cluster",
            "ports": [{"name": "https", "protocol": "TCP", "port": 443, "targetPort": port}],
        },
    })
}
