//! Probes an API server's readiness periodically.
//!
//! Probes are anonymous until a server rejects them.
//! Then they use the kubeconfig's credentials, if there is one.

use super::backends::Backend;
use http::Request;
use kubeclient::{ClientConfig, ClientHandle, Credentials};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use support::{Env, panics};
use tokio::time::{Instant, sleep, timeout};
use trireme_tls::ClientTls;

/// An unreadable object affects all servers alike, so it takes none out.
const READY: &str = "/readyz?exclude=stored-objects";
/// Delay between the end of one probe and the next.
const INTERVAL: Duration = Duration::from_millis(500);
/// Probe timeout. It exceeds the two seconds that an API server may need to notice an unresponsive store, and
/// the four seconds after which clients drop a connection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a running server may take for a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// After this long without a response, try a TCP handshake to tell a partitioned server from a busy one.
/// A busy machine still completes the handshake, but a partitioned one doesn't.
const TCP_CHECK_DELAY: Duration = Duration::from_secs(1);

/// Reads the kubeconfig's present credentials.
pub type LoadCredentials = Arc<dyn Fn() -> anyhow::Result<Credentials> + Send + Sync>;

/// Probes one server.
pub struct Prober {
    client: kube::Client,
    handle: ClientHandle,
    credentials: Option<LoadCredentials>,
    env: Env,
    tls: ClientTls,
    server: Arc<Backend>,
}

impl Prober {
    pub fn new(
        env: &Env,
        ca_pem: &str,
        credentials: Option<LoadCredentials>,
        server: Arc<Backend>,
    ) -> anyhow::Result<Self> {
        let config = ClientConfig {
            servers: vec![server.address().to_owned()],
            ca_pem: Some(ca_pem.to_owned()),
            credentials: Credentials::Anonymous,
            user_agent: "trireme-balancer".to_owned(),
        };
        let (client, handle) = kubeclient::replaceable_client(env, &config)?;
        Ok(Self {
            client,
            handle,
            credentials,
            env: env.clone(),
            tls: ClientTls::new(ca_pem, None)?,
            server,
        })
    }

    /// Probes until the server is removed from the cluster.
    pub async fn run(self) {
        let server = Arc::clone(&self.server);
        tokio::select! {
            biased;
            () = server.dismissed() => {}
            () = panics::supervise("readiness check", || self.probe_periodically()) => {}
        }
    }

    async fn probe_periodically(&self) {
        let mut is_identified = false;
        loop {
            let began = Instant::now();
            let mut cut_off = pin!(self.is_cut_off());
            let response = tokio::select! {
                biased;
                response = timeout(self.server.scaled_timeout(PROBE_TIMEOUT), self.send_probe()) => {
                    Some(response)
                }
                () = &mut cut_off => None,
            };
            match response {
                None => self.server.silent(),
                Some(Ok(Ok(()))) => {
                    self.server.answers_within(began.elapsed());
                    self.server.answered(true);
                }
                Some(Ok(Err(kube::Error::Api(status)))) if status.code == 401 => {
                    self.server.unauthorized();
                    // The kubeconfig's certificate may have expired, so each way is tried in turn.
                    is_identified = !is_identified;
                    if !is_identified {
                        let _always_valid = self.handle.replace(&Credentials::Anonymous);
                    } else if let Err(error) = self.identify() {
                        tracing::debug!(error = format!("{error:#}"), "failed to load the kubeconfig");
                    }
                }
                // Any HTTP error response shows that the server is up, but not ready.
                Some(Ok(Err(kube::Error::Api(_)))) => self.server.answered(false),
                Some(_) => {
                    // Go back to anonymous probes, because an expired client certificate may have
                    // failed the handshake.
                    is_identified = false;
                    let _always_valid = self.handle.replace(&Credentials::Anonymous);
                    let is_silent = tokio::select! {
                        biased;
                        is_silent = self.is_silent() => is_silent,
                        () = &mut cut_off => true,
                    };
                    if is_silent {
                        self.server.silent();
                    } else {
                        self.server.refused();
                    }
                }
            }
            sleep(INTERVAL).await;
        }
    }

    /// Switches to the kubeconfig's credentials. The file is read each time, because its
    /// certificate gets renewed.
    fn identify(&self) -> anyhow::Result<()> {
        if let Some(load) = &self.credentials {
            self.handle.replace(&load()?)?;
        }
        Ok(())
    }

    /// Returns once a TCP connection attempt to the server times out.
    async fn is_cut_off(&self) {
        loop {
            sleep(TCP_CHECK_DELAY).await;
            let connecting = self.env.net.connect(self.server.address());
            if timeout(self.server.scaled_timeout(HANDSHAKE_TIMEOUT), connecting)
                .await
                .is_err()
            {
                return;
            }
        }
    }

    async fn send_probe(&self) -> kube::Result<()> {
        let request = Request::get(READY)
            .body(Vec::new())
            .map_err(kube::Error::HttpError)?;
        self.client.request_text(request).await.map(drop)
    }

    /// Whether connecting and the TLS handshake time out. A refused connection counts as a response.
    async fn is_silent(&self) -> bool {
        let address = self.server.address();
        let hello = async {
            let stream = self.env.net.connect(address).await?;
            self.tls.connect(address, stream).await.map(drop)
        };
        timeout(self.server.scaled_timeout(HANDSHAKE_TIMEOUT), hello)
            .await
            .is_err()
    }
}

#[cfg(test)]
mod tests {
    use super::{Backend, Prober};
    use crate::backends::Backends;
    use jiff::Timestamp;
    use std::sync::Arc;
    use std::time::Duration;
    use support::{BlackholeNetwork, Env};
    use tokio::time::{Instant, timeout};
    use trireme_tls::CertificateAuthority;

    /// Requests in flight to that machine hang until the balancer gives up on it.
    #[tokio::test(start_paused = true)]
    async fn a_machine_that_is_cut_off_is_given_up_after_three_seconds() {
        let backends = Backends::new(&["server:6443".to_owned()]);
        let server: Arc<Backend> = backends.all().remove(0);
        let mut silence = server.silence();
        let env = Env {
            net: Arc::new(BlackholeNetwork),
            ..Env::production()
        };
        let authority = CertificateAuthority::generate("test", Timestamp::now()).expect("a root");
        let prober = Prober::new(&env, authority.cert_pem(), None, server).expect("a prober");
        tokio::spawn(prober.run());
        let began = Instant::now();
        timeout(Duration::from_secs(60), silence.begins())
            .await
            .expect("noticed");
        assert!(began.elapsed() <= Duration::from_secs(3), "{:?}", began.elapsed());
    }
}
