//! Reloads the API server's certificate when its file changes, and serves the expiry of all certificates as a
//! metric. After the start, files are read on blocking threads, so that a hung disk holds no thread that
//! serves requests.

use apiserver_server::CertificateExpiries;
use std::time::Duration;
use support::metrics::{Exposition, Labels};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use trireme_config::pki::Pki;
use trireme_host::files;
use trireme_tls::{Identity, IdentityFiles, ServerTls};

const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
const EXPIRATION_METRIC: &str = "trireme_certificate_expiration_timestamp_seconds";

/// Returns the expiry of each certificate in `pki`.
pub fn ends(pki: &Pki) -> CertificateExpiries {
    let all = [pki.ends(), pki.authorities()].concat();
    all.iter()
        .map(|validity| (validity.name, validity.until))
        .collect()
}

/// Returns `ends` in the Prometheus text format.
pub fn metrics(ends: &CertificateExpiries) -> String {
    let mut all = Exposition::default();
    all.describe(
        EXPIRATION_METRIC,
        "When the certificate expires, in seconds since 1970.",
    );
    for (name, end) in ends {
        all.gauge(
            EXPIRATION_METRIC,
            &Labels::new(&[("certificate", name)]),
            end.as_second(),
        );
    }
    all.into_text()
}

/// Keeps the result of [`ends`] up to date, until dropped.
pub async fn follow_ends<T>(pki: &Pki, latest: &watch::Sender<CertificateExpiries>) -> T {
    loop {
        sleep(RELOAD_INTERVAL).await;
        let pki = pki.clone();
        if let Ok(read) = spawn_blocking(move || ends(&pki)).await {
            latest.send_replace(read);
        }
    }
}

/// Reloads the serving certificate whenever its file changes, until dropped. An invalid file is ignored.
pub async fn follow<T>(tls: ServerTls, from: IdentityFiles) -> T {
    // The file may have been renewed since the server read it, so the first round loads it in any case.
    let mut served = None;
    loop {
        sleep(RELOAD_INTERVAL).await;
        let from = from.clone();
        let read = spawn_blocking(move || (files::read(&from.cert), files::read(&from.key)));
        let Ok((Ok(cert_pem), Ok(key_pem))) = read.await else {
            continue;
        };
        if served.as_ref() == Some(&cert_pem) {
            continue;
        }
        // Certificate and key are replaced one after the other, so they may not match yet.
        // The next round tries again.
        match tls.replace(&Identity {
            cert_pem: cert_pem.clone(),
            key_pem,
        }) {
            Ok(()) => {
                if served.replace(cert_pem).is_some() {
                    tracing::info!("the API server has a new certificate");
                }
            }
            Err(error) => tracing::warn!(%error, "the API server's new certificate can't be used yet"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ends, metrics};
    use jiff::Timestamp;
    use support::Random;
    use trireme_config::pki::Pki;

    #[test]
    fn every_certificate_and_authority_has_its_end() {
        let directory = tempfile::tempdir().expect("a directory");
        let pki = Pki::new(directory.path());
        let now = Timestamp::now();
        pki.ensure(&[], &Random::from_os(), now).expect("made");
        let text = metrics(&ends(&pki));
        for name in ["ca", "store-ca", "apiserver", "admin"] {
            let start =
                format!("trireme_certificate_expiration_timestamp_seconds{{certificate=\"{name}\"}} ");
            let end = text
                .lines()
                .find_map(|line| line.strip_prefix(&start))
                .expect(name);
            assert!(
                end.parse::<i64>().expect("seconds") > now.as_second() + 300 * 24 * 3600,
                "{name}"
            );
        }
    }
}
