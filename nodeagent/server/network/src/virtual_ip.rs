//! A virtual IP for the API and for Services. One server assigns it to itself, and announces it by ARP.
//!
//! - The holder of a Lease has it. A server competes for that only through its own API server, and leaves
//!   it to the others if Services use the address and its machine doesn't forward them.
//! - While no renewals of the Lease are stored, a server that forwards Services stands in; see `tenure.rs`.
//! - The address has a lifetime in the kernel, so it also expires if the process is killed or hangs.

mod arp;
mod machine;
mod tenure;

pub use machine::{check, check_for_take_over};

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Service;
use kube::api::ListParams;
use kube::{Api, Client};
use kubeclient::{Degraded, Informer, LeaderElection, LeaderElectionConfig, LeaseRecord};
use machine::Machine;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;
use support::Env;
use support::panics::supervise;
use tenure::{Neighbours, Step, Tenure};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

const LEASE: &str = "trireme-virtual-ip";
/// How often the address is renewed in the kernel, or probed.
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);
/// How long a server that failed to hold the address waits before it competes again.
const FAILURE_BACKOFF: Duration = Duration::from_secs(2);
/// After this long without a renewal, the others probe the address, however long the Lease lasts.
const MAX_TRUST: Duration = Duration::from_secs(2);
const PROXY_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The rules of a stopped agent count as current for this long, because a move ends all connections.
const PROXY_GRACE_PERIOD: Duration = Duration::from_secs(90);
/// A server that stops probes so many times for its successor.
const PARTING_PROBES: usize = 3;

/// Operations on this machine's virtual IP.
trait Address: Sync {
    fn ip(&self) -> Ipv4Addr;
    /// Fails if the machine has no working link to the address's subnet.
    fn check_link(&self) -> io::Result<()>;
    /// Adds the address or renews its lifetime.
    fn hold(&self) -> impl Future<Output = io::Result<()>> + Send;
    fn announce(&self) -> impl Future<Output = io::Result<()>> + Send;
    fn release(&self) -> impl Future<Output = ()> + Send;
    /// Asks whether another machine has the address.
    fn probe(&self) -> impl Future<Output = io::Result<Neighbours>> + Send;
    fn proxy(&self, env: &Env) -> impl Future<Output = Proxy> + Send;
}

/// The state of a machine's service proxy.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Proxy {
    Absent,
    /// The kernel has rules, but nothing updates them.
    Stale,
    Working,
}

/// The last stored renewal of the Lease.
#[derive(Clone, Copy)]
struct Claim {
    is_own: bool,
    until: Instant,
}

/// A server that competes for the virtual IP.
pub struct Candidate {
    pub name: String,
    /// It must connect only to this machine's API server.
    pub client: Client,
    /// Fires when that server has started, which it doesn't without a quorum.
    pub ready: CancellationToken,
    pub env: Env,
}

impl Candidate {
    /// Competes for `address` until cancelled.
    pub async fn run(&self, address: Ipv4Addr, cancel: &CancellationToken) {
        let machine = Machine { address };
        supervise("virtual IP", || self.keep(&machine, cancel)).await;
    }

    async fn keep(&self, address: &impl Address, cancel: &CancellationToken) {
        let candidacy = Candidacy {
            candidate: self,
            address,
            proxy: watch::Sender::new(address.proxy(&self.env).await),
            claim: watch::Sender::new(None),
            is_usable: watch::Sender::new(false),
        };
        tokio::select! {
            biased;
            () = candidacy.compete(cancel) => {}
            () = candidacy.watch_proxy() => {}
            () = candidacy.assign() => {}
        }
        // Services need the address until a successor has it. Without one, it expires.
        for _ in 0..PARTING_PROBES {
            if !candidacy.forwards() || matches!(address.probe().await, Ok(Neighbours::Owner)) {
                address.release().await;
                break;
            }
        }
    }
}

/// The loops of one candidate, and what they tell each other.
struct Candidacy<'a, A> {
    candidate: &'a Candidate,
    address: &'a A,
    proxy: watch::Sender<Proxy>,
    claim: watch::Sender<Option<Claim>>,
    /// Whether the machine can hold the address.
    is_usable: watch::Sender<bool>,
}

impl<A: Address> Candidacy<'_, A> {
    fn forwards(&self) -> bool {
        *self.proxy.borrow() != Proxy::Absent
    }

    async fn watch_proxy(&self) {
        let mut worked_at = Instant::now();
        loop {
            sleep(PROXY_CHECK_INTERVAL).await;
            let proxy = self.address.proxy(&self.candidate.env).await;
            match proxy {
                Proxy::Working => worked_at = Instant::now(),
                Proxy::Stale if self.forwards() && worked_at.elapsed() < PROXY_GRACE_PERIOD => continue,
                Proxy::Stale | Proxy::Absent => {}
            }
            self.proxy.send_replace(proxy);
        }
    }

    /// Takes part in the election until cancelled.
    async fn compete(&self, cancel: &CancellationToken) {
        let Candidate {
            name,
            client,
            ready,
            env,
        } = self.candidate;
        if cancel.run_until_cancelled(ready.cancelled()).await.is_none() {
            return;
        }
        let config = LeaderElectionConfig::new(LEASE, name);
        let named = ListParams::default().fields(&format!("metadata.name={LEASE}"));
        let lease = Informer::new(Api::namespaced(client.clone(), &config.namespace), named, env);
        let balanced = ListParams::default().fields("spec.type=LoadBalancer");
        let services = Informer::new(Api::<Service>::all(client.clone()), balanced, env);
        let proxy = self.proxy.subscribe();
        let ip = self.address.ip().to_string();
        let election = LeaderElection::new(client.clone(), config, env).with_check(move |_| {
            let is_needed = || {
                services
                    .store()
                    .list()
                    .iter()
                    .any(|service| is_served_at(service, &ip))
            };
            (*proxy.borrow() != Proxy::Working && is_needed()).then_some(Degraded::NoServiceProxy)
        });
        tokio::select! {
            biased;
            () = self.follow(&lease, election.identity()) => {}
            _ = self.campaign(&election, cancel) => {}
        }
    }

    async fn campaign(&self, election: &LeaderElection, cancel: &CancellationToken) -> Option<()> {
        loop {
            cancel.run_until_cancelled(self.until_usable(true)).await?;
            let leadership = tokio::select! {
                biased;
                leadership = election.acquire(cancel) => leadership?,
                () = self.until_usable(false) => continue,
            };
            election.hold(&leadership, cancel, self.until_usable(false)).await;
        }
    }

    async fn until_usable(&self, wanted: bool) {
        // This only fails if the sender is dropped, but `self` owns it.
        let _ = self
            .is_usable
            .subscribe()
            .wait_for(|usable| *usable == wanted)
            .await;
    }

    async fn follow(&self, lease: &Informer<Lease>, identity: &str) {
        let mut changes = lease.subscribe();
        loop {
            let change = changes.recv().await;
            let record = change.new.as_deref().map(LeaseRecord::from_lease);
            let claim = record.filter(|record| !record.holder.is_empty()).map(|record| {
                let is_own = record.holder == identity;
                let duration = if is_own {
                    record.duration
                } else {
                    record.duration.min(MAX_TRUST)
                };
                Claim {
                    is_own,
                    until: Instant::now() + duration,
                }
            });
            // The first list shows no renewal: its holder may be long dead.
            let claim = claim.filter(|claim| claim.is_own || change.old.is_some());
            self.claim.send_replace(claim);
        }
    }

    /// Adds and removes the address.
    async fn assign(&self) {
        let mut tenure = Tenure::default();
        let mut claims = self.claim.subscribe();
        let mut logged = None;
        loop {
            let now = Instant::now();
            let claim = claims.borrow_and_update().filter(|claim| claim.until > now);
            let failure = self
                .step(&mut tenure, claim)
                .await
                .err()
                .map(|error| error.to_string());
            self.is_usable.send_replace(failure.is_none());
            if let Some(error) = &failure {
                if logged != failure {
                    tracing::warn!(error, "failed to hold the virtual IP");
                }
                if tenure.give_up() == Step::Release {
                    self.address.release().await;
                }
                sleep(FAILURE_BACKOFF).await;
            }
            logged = failure;
            // The jitter keeps the servers from standing in, or giving way, all at once.
            let due = now + self.candidate.env.random.jitter(REFRESH_INTERVAL / 2, 2.0);
            let _ = timeout_at(claim.map_or(due, |claim| due.min(claim.until)), claims.changed()).await;
        }
    }

    async fn step(&self, tenure: &mut Tenure, claim: Option<Claim>) -> io::Result<()> {
        let was_held = tenure.is_held();
        // Listing the links is costly on a node with many pods. Holding and probing check the link too.
        if !*self.is_usable.borrow() {
            self.address.check_link()?;
        }
        let step = match claim {
            Some(claim) if claim.is_own => tenure.lead(),
            None if self.forwards() => tenure.stand_in(self.address.probe().await?),
            _ => tenure.give_up(),
        };
        match step {
            Step::Wait => {}
            Step::Release => {
                self.address.release().await;
                tracing::info!("released the virtual IP");
            }
            Step::Hold { announces } => {
                self.address.hold().await?;
                if announces {
                    self.address.announce().await?;
                }
                if !was_held {
                    tracing::info!(has_lease = claim.is_some(), "holding the virtual IP");
                }
            }
        }
        Ok(())
    }
}

fn is_served_at(service: &Service, ip: &str) -> bool {
    let balancer = service
        .status
        .iter()
        .filter_map(|status| status.load_balancer.as_ref());
    let mut ingress = balancer.flat_map(|balancer| balancer.ingress.iter().flatten());
    ingress.any(|ingress| ingress.ip.as_deref() == Some(ip))
}

#[cfg(test)]
mod tests;
