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

pub(super) async fn renew(state: &State, hostname: Option<&str>) -> Result<(), ApiError> {
    let leases = state.built_in("coordination.k8s.io", "leases")?;
    let hash = hostname.map_or_else(
        || hex::encode(Sha256::digest(state.advertised().as_bytes())),
        hash_of_host,
    );
    let name = format!("apiserver-{}", &hash[..26]);
    let now = state.now().strftime("%Y-%m-%dT%H:%M:%S%.6fZ").to_string();
    let mut change = |current: Option<&Value>| {
        let mut object = current.cloned().unwrap_or_else(|| {
            json!({"kind": "Lease", "apiVersion": "coordination.k8s.io/v1",
                "metadata": {"name": name, "namespace": "kube-system", "labels": {
                    "apiserver.kubernetes.io/identity": "kube-apiserver"}},
                "spec": {"holderIdentity": name, "leaseDurationSeconds": LIVES_SECONDS}})
        });
        if let Some(hostname) = hostname {
            object["metadata"]["labels"]["kubernetes.io/hostname"] = hostname.into();
        }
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

/// Returns the first 128 bits of a digest in lowercase base32. Each input is preceded by its length.
fn hash_of_host(hostname: &str) -> String {
    let mut digest = Sha256::new();
    for part in [hostname, "kube-apiserver"] {
        digest.update(u16::try_from(part.len()).unwrap_or(u16::MAX).to_be_bytes());
        digest.update(part);
    }
    let bytes = digest.finalize().into_iter().take(16);
    let bits = bytes.fold(0_u128, |bits, byte| bits << 8 | u128::from(byte));
    let digit = |index: usize| b"abcdefghijklmnopqrstuvwxyz234567"[(bits << (5 * index) >> 123) as usize];
    (0..26).map(digit).map(char::from).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_hostname_gives_upstreams_identity() {
        assert_eq!(super::hash_of_host("node-1"), "lgabes5ywnaqeagh5dny4zlzs4");
    }
}
