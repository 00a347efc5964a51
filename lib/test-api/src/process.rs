//! One run of a component: its connection to the server, until it crashes.

mod watching;

use crate::Api;
use crate::call::{self, Call};
use crate::faults::Faults;
use crate::objects::StatusError;
use crate::request::{self, ApiResponse};
use crate::world::{World, chance};
use futures::future::pending;
use http::{HeaderValue, Method, Request, StatusCode};
use kube::client::Body;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use support::{Env, Random};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tower::BoxError;

/// A simulated process with its own faults. Cheap to clone.
#[derive(Clone)]
pub struct Process(Arc<Inner>);

struct Inner {
    api: Api,
    name: String,
    random: Random,
    state: Mutex<State>,
    dead: CancellationToken,
    /// Ends all faults. Requests that are delayed by one continue.
    healed: CancellationToken,
}

struct State {
    faults: Faults,
    /// No request arrives before this time.
    cut_until: Instant,
    /// The number of requests, by [`Call::summary`].
    requests: BTreeMap<String, usize>,
}

impl Process {
    pub fn new(world: &World, name: &str, faults: Faults) -> Self {
        Self::with_api(world.api.clone(), world.random.fork(), name, faults)
    }

    pub(crate) fn with_api(api: Api, random: Random, name: &str, faults: Faults) -> Self {
        Self(Arc::new(Inner {
            api,
            name: name.to_owned(),
            random,
            state: Mutex::new(State {
                faults,
                cut_until: Instant::now(),
                requests: BTreeMap::new(),
            }),
            dead: CancellationToken::new(),
            healed: CancellationToken::new(),
        }))
    }

    /// A client of this process.
    pub fn client(&self) -> kube::Client {
        let process = self.clone();
        let service = tower::service_fn(move |mut request| {
            let process = process.clone();
            async move {
                kubeclient::add_fence(&mut request);
                process.send(request).await
            }
        });
        kube::Client::new(service, "default")
    }

    /// Waits until the process has crashed. From then on, nothing that it sends reaches the server.
    pub async fn crashed(&self) {
        self.0.dead.cancelled().await;
    }

    /// Ends all faults.
    pub fn heal(&self) {
        self.state(|state| {
            state.faults = Faults::NONE;
            state.cut_until = Instant::now();
        });
        self.0.healed.cancel();
    }

    pub(crate) fn requests(&self) -> BTreeMap<String, usize> {
        self.state(|state| state.requests.clone())
    }

    pub(crate) fn set_faults(&self, faults: Faults) {
        self.state(|state| state.faults = faults);
    }

    /// Waits for a random time up to `longest`. A long wait ends early when the faults are healed.
    pub(crate) async fn wait(&self, longest: Duration) {
        let longest = u64::try_from(longest.as_millis()).unwrap_or(u64::MAX);
        let length = Duration::from_millis(self.0.random.below(0..longest + 1));
        tokio::select! {
            biased;
            () = self.0.healed.cancelled(), if length > Faults::NONE.latency => {}
            () = sleep(length) => {}
        }
    }

    pub(crate) fn faults(&self) -> Faults {
        self.state(|state| state.faults)
    }

    pub(crate) fn random(&self) -> &Random {
        &self.0.random
    }

    pub(crate) fn chance(&self, one_in: u64) -> bool {
        chance(&self.0.random, one_in)
    }

    /// Waits until the current partition ends. Returns whether there was one.
    pub(crate) async fn reach(&self) -> bool {
        let until = self.state(|state| state.cut_until);
        let cut = until > Instant::now();
        sleep_until(until).await;
        cut
    }

    fn state<T>(&self, with: impl FnOnce(&mut State) -> T) -> T {
        with(&mut self.0.state.lock())
    }

    pub(crate) async fn send(self, request: Request<Body>) -> Result<ApiResponse, BoxError> {
        if self.0.dead.is_cancelled() {
            return pending().await;
        }
        let mut call = call::read(request).await?;
        self.state(|state| *state.requests.entry(call.summary()).or_default() += 1);
        let faults = self.faults();
        call.fence = call.fence.filter(|_| !faults.ignores_fences);
        if let Some((_, code)) = faults.error_page.filter(|(kind, _)| call.summary() == *kind) {
            return Ok(request::error_page(StatusCode::from_u16(code)?));
        }
        let mut response = match faults.without_store {
            true => {
                request::error_response(&StatusError::new(503, "ServiceUnavailable", "store unavailable"))
            }
            false if faults.forbidden.iter().any(|kind| call.summary() == **kind) => {
                request::error_response(&StatusError::new(403, "Forbidden", "no role grants this"))
            }
            false => self.serve(call).await?,
        };
        if !faults.ignores_fences {
            response
                .headers_mut()
                .insert(call::FENCE, HeaderValue::from_static("v1"));
        }
        Ok(response)
    }

    async fn serve(&self, call: Call) -> Result<ApiResponse, BoxError> {
        if call.method != Method::GET && !self.faults().admission.is_zero() {
            sleep(self.faults().admission).await;
        }
        if call.watch {
            self.reach().await;
            return Ok(watching::watch(&self.0.api, self, &call));
        }
        let counts = call.writes();
        let faults = self.faults();
        if counts && self.chance(faults.cuts) {
            let longest = u64::try_from(Faults::CUT.as_millis()).unwrap_or(u64::MAX);
            let cut = Duration::from_millis(self.0.random.below(0..longest));
            self.state(|state| state.cut_until = Instant::now() + cut);
        }
        let crashes = counts && self.chance(faults.crashes);
        if crashes && self.chance(2) {
            return self.die().await;
        }
        // A request in progress arrives even if its sender no longer waits for it.
        let carrier = self.clone();
        let carried = tokio::spawn(async move { carrier.carry(&call).await });
        let response = carried.await??;
        if crashes {
            return self.die().await;
        }
        self.wait(self.faults().latency).await;
        if self.chance(faults.lost_responses) {
            return Err("the response was lost".into());
        }
        Ok(response)
    }

    async fn carry(&self, call: &Call) -> Result<ApiResponse, BoxError> {
        if self.reach().await {
            return Err("the process is partitioned from the server".into());
        }
        self.wait(self.faults().latency).await;
        if self.chance(self.faults().lost_requests) {
            return Err("the request was lost".into());
        }
        Ok(request::handle(&self.0.api, &self.0.name, call))
    }

    async fn die<T>(&self) -> T {
        self.0.dead.cancel();
        pending().await
    }
}

/// Runs a component and restarts it after each crash.
/// Each run gets the faults that `draw` returns, until `healed` is cancelled. Never returns.
pub async fn keep_alive<F>(
    world: World,
    name: &'static str,
    draw: fn(&Random) -> Faults,
    healed: CancellationToken,
    start: impl Fn(kube::Client, Env) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    loop {
        let faults = if healed.is_cancelled() {
            Faults::NONE
        } else {
            draw(&world.random)
        };
        let process = Process::new(&world, name, faults);
        let life = tokio::spawn(start(process.client(), world.env()));
        tokio::select! {
            biased;
            () = process.crashed() => {}
            () = healed.cancelled(), if !healed.is_cancelled() => {
                process.heal();
                process.crashed().await;
            }
        }
        life.abort();
        let _ = life.await;
        sleep(Duration::from_millis(world.random.below(0..3000))).await;
    }
}
