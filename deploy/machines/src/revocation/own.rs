//! Keeps revocations from locking a server out. Those of its components are refused.
//! If one is revoked all the same, or that of the administrator, the server issues a new one.

use crate::setup::write_kubeconfig;
use anyhow::{Context as _, bail, ensure};
use apiserver_server::{ClientCertificate, RevocationList, Revoked};
use jiff::Timestamp;
use kuberules::certificates::{REVOCATIONS, RevokedCertificates};
use std::time::Duration;
use support::Env;
use trireme_config::flags::Server;
use trireme_config::machine::admin_conf;
use trireme_config::pki::{Holder, Pki};
use trireme_config::store::StoreClient;
use trireme_host::files;
use trireme_tls::PeerIdentity;

/// The clients of the API in a server, apart from the administrator.
const COMPONENTS: [Holder; 3] = [
    Holder::ControllerManager,
    Holder::Scheduler,
    Holder::KubeletClient,
];
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Parses the first certificate of a text in PEM.
pub(super) fn parse(text: &str) -> anyhow::Result<ClientCertificate> {
    let identity = PeerIdentity::from_pem(text).context("failed to read a certificate with a common name")?;
    Ok((&identity).into())
}

pub(super) fn certificate_of(pki: &Pki, holder: Holder) -> anyhow::Result<ClientCertificate> {
    let file = pki.identity_files(holder).cert;
    parse(&files::read(&file)?).with_context(|| format!("in {}", file.display()))
}

/// Refuses a revocation that the servers couldn't work with.
/// `user` is the owner of the certificates, if it is known.
pub(super) fn check(pki: &Pki, revoked: &Revoked, user: Option<&str>) -> anyhow::Result<()> {
    let is_meant = |own: &ClientCertificate| {
        user == Some(own.user.as_str()) || matches!(revoked, Revoked::Serial(serial) if *serial == own.serial)
    };
    for holder in COMPONENTS {
        let own = certificate_of(pki, holder)?;
        if is_meant(&own) {
            bail!(
                "{} is a part of the cluster, which can't work without it; if its key was stolen, run `trireme keys rotate`",
                own.user
            );
        }
    }
    ensure!(
        pki.can_issue(&[Holder::Admin]) || !is_meant(&certificate_of(pki, Holder::Admin)?),
        "servers use the administrator's certificate, and this one lacks the authority's key to issue another"
    );
    Ok(())
}

/// Issues new certificates for those of this server that are revoked.
/// Returns whether the administrator's was among them.
pub(super) fn replace_revoked(server: &Server, list: &RevocationList) -> anyhow::Result<bool> {
    let pki = Pki::new(&server.keys.pki).with_validity(server.certificate_validity);
    let mut revoked = Vec::new();
    for holder in COMPONENTS.into_iter().chain([Holder::Admin]) {
        let certificate = certificate_of(&pki, holder)?;
        if list.revokes(&certificate) {
            let issuer = pki
                .clone()
                .after_revocation(list.revoked_until(&certificate.user));
            let issued = issuer.issue_anew(&[holder], &server.names()?, Timestamp::now())?;
            tracing::info!(?issued, "replaced a revoked certificate");
            revoked.push(holder);
        }
    }
    let has_admin = revoked.contains(&Holder::Admin) && admin_conf(&server.keys.pki).exists();
    if has_admin {
        write_kubeconfig(&server.keys.pki, server)?;
    }
    Ok(has_admin)
}

/// Copies the list to the ConfigMap in which agents look it up.
async fn show_to_nodes(env: &Env, server: &Server, list: &RevocationList) -> anyhow::Result<()> {
    let mut copy = RevokedCertificates::default();
    for (revoked, revocation) in list.iter() {
        match revoked {
            Revoked::Serial(serial) => copy.serials.extend([serial]),
            Revoked::User(name) => copy.users.extend([(name, revocation.time)]),
        }
    }
    let data = [(REVOCATIONS.to_owned(), serde_json::to_string(&copy)?)].into();
    let publisher = crate::permissions::Publisher::new(env, server)?;
    publisher.write(REVOCATIONS, &data).await?;
    publisher.show_to_nodes(REVOCATIONS).await
}

/// Replaces this server's certificates when they are revoked, and tells the nodes of revocations,
/// until dropped.
pub async fn keep_valid(env: &Env, server: &Server) {
    let mut client = None;
    loop {
        // A failed read only means that the store is away, which others report.
        // The next client knows its new members.
        let store = client.take().or_else(|| StoreClient::new(env, server).ok());
        if let Some(store) = store
            && let Ok(note) = store.read::<RevocationList>(RevocationList::KEY).await
        {
            client = Some(store);
            if let Some(note) = note {
                if let Err(error) = replace_revoked(server, &note.content) {
                    tracing::warn!(
                        error = format!("{error:#}"),
                        "failed to replace revoked certificates"
                    );
                }
                if let Err(error) = show_to_nodes(env, server, &note.content).await {
                    tracing::debug!(
                        error = format!("{error:#}"),
                        "failed to tell the nodes of revocations"
                    );
                }
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use apiserver_server::Revocation;
    use support::Random;
    use trireme_config::saved::server_of;

    const ADMIN: &str = "kubernetes-admin";

    #[test]
    fn components_are_protected_and_a_revoked_administrator_is_replaced() {
        let directory = tempfile::tempdir().expect("a directory");
        let pki = Pki::new(directory.path());
        pki.ensure(&[], &Random::from_os(), Timestamp::now())
            .expect("keys");
        let server =
            server_of(&format!("pki: {}\naddress: 10.0.0.1", directory.path().display())).expect("a server");
        let of = |holder| certificate_of(&pki, holder).expect("a certificate");
        let by_name = |name: &str| check(&pki, &Revoked::User(name.to_owned()), Some(name));
        assert!(
            by_name("system:kube-scheduler").is_err() && by_name("kube-apiserver-kubelet-client").is_err()
        );
        let scheduler = of(Holder::Scheduler);
        assert!(check(&pki, &Revoked::Serial(scheduler.serial.clone()), None).is_err());
        by_name(ADMIN).expect("allowed");

        let mut list = RevocationList::default();
        let revocation = Revocation {
            // The clock was ahead.
            time: Timestamp::now() + Duration::from_hours(24 * 400),
            reason: String::new(),
        };
        list.add(&Revoked::User(ADMIN.to_owned()), revocation);
        assert!(list.revokes(&of(Holder::Admin)));
        replace_revoked(&server, &list).expect("replaced");
        assert!(!list.revokes(&of(Holder::Admin)));
        assert_eq!(of(Holder::Scheduler), scheduler);

        std::fs::remove_file(directory.path().join("ca.key")).expect("removed");
        assert!(by_name(ADMIN).is_err());
    }
}
