//! Renews the identity Lease that shows that this replica is alive (upstream:
//! pkg/controlplane/instance.go, KEP-1965).

use crate::ownership::{Next, Ownership};
use crate::state::State;
use crate::verbs::change_object;
use crate::writer::Writer;
use apiserver_core::ApiError;
use jsontree::{Value, json};
use kubeview::View;
use kubeview::coordination_v1::Lease;
use sha2::{Digest as _, Sha256};

const LIVES_SECONDS: i64 = 3600;

pub(super) async fn renew(state: &State) -> Result<(), ApiError> {
    let leases = state.built_in("coordination.k8s.io", "leases")?;
    let hash = hex::encode(Sha256::digest(state.advertised().as_bytes()));
    let name = format!("apiserver-{}", &hash[..26]);
    let now = state.now().strftime("%Y-%m-%dT%H:%M:%S%.6fZ").to_string();
    let mut change = |current: Option<&Value>| {
        let mut object = current.cloned().unwrap_or_else(|| {
            json!({"kind": "Lease", "apiVersion": "coordination.k8s.io/v1",
                "metadata": {"name": name, "namespace": "kube-system", "labels": {
                    "apiserver.kubernetes.io/identity": "kube-apiserver"}},
                "spec": {"holderIdentity": name, "leaseDurationSeconds": LIVES_SECONDS}})
        });
        Lease::edit(&mut object).spec().renew_time().set(now.clone());
        Ok(Next {
            object,
            ownership: Ownership::Update,
        })
    };
    let mut writer = Writer::loopback(state.now());
    change_object(state, &leases, &mut writer, "kube-system", &name, &mut change).await?;
    Ok(())
}
