//! How a leader shows that its process is alive although it doesn't renew its lease, and how a candidate checks it.
//!
//! A leader listens on its own port as long as it leads, and the lease names that port. The kernel accepts the
//! connections, even for a process that is stopped or gets no CPU time. If the kernel refuses them, the process is
//! gone. If nothing answers several times, the machine is down or unreachable; a single packet may be lost.
//!
//! No data is sent over these connections. A wrong conclusion makes a candidate take over too early or too late, but
//! never while the leader can write: see [`super::Leadership::fenced`].

use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use support::Env;
use support::panics::{self, Panicked};
use tokio_util::task::AbortOnDropHandle;

/// A reachable machine accepts or refuses a connection much faster than this.
const LOOK: Duration = Duration::from_millis(300);
/// After this number of consecutive attempts without an answer, the leader counts as gone.
pub(super) const UNANSWERED_LOOKS: u32 = 3;
/// The duration of these attempts.
pub(super) const TIME_TO_BE_SURE: Duration = LOOK.saturating_mul(UNANSWERED_LOOKS);
/// Interval between checks of a running leader.
pub(super) const LOOK_AGAIN: Duration = Duration::from_millis(250);
/// How long to wait for the API server's address.
const ASK: Duration = Duration::from_secs(1);
/// Pause after a connection couldn't be accepted because there were no file descriptors left.
const RECOVER: Duration = Duration::from_millis(100);

/// A leader's sign of life. Others are refused as soon as it is dropped.
pub(super) struct Presence {
    pub(super) address: SocketAddr,
    _accepting: AbortOnDropHandle<Result<(), Panicked>>,
}

impl Presence {
    /// `None` when there is no port to listen on: then the lease alone decides.
    pub(super) async fn open(env: &Env, ip: IpAddr) -> Option<Self> {
        let listener = env.net.listen(&SocketAddr::new(ip, 0).to_string()).await;
        let listener = listener
            .inspect_err(
                |error| tracing::debug!(%ip, %error, "listening for liveness checks of this leader failed"),
            )
            .ok()?;
        let port = listener.local_addr().ok()?.port();
        let accepting = panics::spawn("election", async move {
            loop {
                if listener.accept().await.is_err() {
                    tokio::time::sleep(RECOVER).await;
                }
            }
        });
        Some(Self {
            address: SocketAddr::new(ip, port),
            _accepting: AbortOnDropHandle::new(accepting),
        })
    }
}

/// The result of an attempt to connect to a leader.
pub(super) enum Sign {
    Alive,
    /// Its machine refuses the connection, or can't be reached.
    Gone,
    Unanswered,
}

pub(super) async fn look(env: &Env, address: SocketAddr) -> Sign {
    match tokio::time::timeout(LOOK, env.net.connect(&address.to_string())).await {
        Ok(Ok(_)) => Sign::Alive,
        Ok(Err(_)) => Sign::Gone,
        Err(_) => Sign::Unanswered,
    }
}

/// The address of this machine in the network of the API servers.
pub(super) async fn own_ip(env: &Env, leases: &Api<Lease>) -> Option<IpAddr> {
    let client = leases.clone().into_client();
    let versions = tokio::time::timeout(ASK, client.list_core_api_versions()).await;
    let server = versions.ok()?.ok()?.server_address_by_client_cidrs.pop()?;
    env.net.source_ip(&server.server_address).await.ok()
}
