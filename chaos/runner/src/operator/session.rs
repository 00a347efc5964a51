//! Connects the director with the API servers: it gets their notices, and they get its orders.

use super::accounts::Accounts;
use super::objects;
use super::process::Process;
use crate::cluster::KubeContext;
use anyhow::{Context as _, bail};
use api_faults::{Action, Notice, ORDERS, Order, SESSION};
use chaos_engine::operator::{Director, Reaction};
use futures::stream::{BoxStream, SelectAll};
use futures::{AsyncBufReadExt as _, StreamExt as _};
use http::Method;
use serde_json::json;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, interval};
use trireme_host::requests;

const TICK_INTERVAL: Duration = Duration::from_millis(50);

/// The lines from all servers, each with the index of its server.
/// `None` means that the server has ended the session.
pub type Notices = SelectAll<BoxStream<'static, (usize, Option<String>)>>;

pub struct Session {
    servers: Vec<kube::Client>,
    pub director: RefCell<Director>,
    origin: Instant,
    /// The reactions that haven't been carried out. The first one may be under way.
    queue: RefCell<VecDeque<Reaction>>,
    queued: Notify,
}

impl Session {
    /// Opens a session with each API server. It lasts until the notices are dropped.
    pub async fn open(context: &KubeContext, accounts: &Accounts) -> anyhow::Result<(Self, Notices)> {
        let access = &context.access;
        let servers = match &context.api_servers[..] {
            [] | [_] => vec![access.client.clone()],
            all => all
                .iter()
                .map(|server| access.client_of(server))
                .collect::<anyhow::Result<_>>()?,
        };
        let mut notices = Notices::new();
        for (index, server) in servers.iter().enumerate() {
            let request = objects::request(
                Method::POST,
                SESSION,
                &json!({"users": [accounts.operator, accounts.steps]}),
            )?;
            let lines = match requests::bounded(server.request_stream(request)).await {
                Err(error) if requests::is_status(&error, 404) || requests::is_status(&error, 405) => {
                    bail!(
                        "this cluster has no API faults; `trireme up --driver simulated --api-faults -p NAME` creates one that has"
                    )
                }
                opened => opened.context("failed to begin injecting faults")?.lines(),
            };
            let lines = lines.map(Result::ok).chain(futures::stream::iter([None]));
            notices.push(lines.map(move |line| (index, line)).boxed());
        }
        let session = Self {
            servers,
            director: RefCell::new(Director::new(&accounts.operator)),
            origin: Instant::now(),
            queue: RefCell::default(),
            queued: Notify::new(),
        };
        Ok((session, notices))
    }

    pub fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    /// Calls the director, and queues its reactions.
    pub fn direct(&self, call: impl FnOnce(&mut Director, Duration) -> Vec<Reaction>) {
        let reactions = call(&mut self.director.borrow_mut(), self.now());
        self.queue.borrow_mut().extend(reactions);
        self.queued.notify_one();
    }

    /// Whether the servers have got all orders.
    pub fn is_idle(&self) -> bool {
        self.queue.borrow().is_empty()
    }

    /// Runs until something fails.
    pub async fn serve(&self, mut notices: Notices, process: &Process) -> anyhow::Result<()> {
        let listening = async {
            while let Some((server, Some(line))) = notices.next().await {
                let Notice { request, event } =
                    serde_json::from_str(&line).context("failed to read a notice of the API server")?;
                self.direct(|director, now| director.notice((server, request), event, now));
            }
            bail!("an API server has ended the test's session")
        };
        let ticking = async {
            let mut ticks = interval(TICK_INTERVAL);
            loop {
                ticks.tick().await;
                self.direct(Director::end_faults);
                process.supervise()?;
            }
        };
        tokio::select! {
            ended = listening => ended,
            ended = ticking => ended,
            ended = self.react(process) => ended,
        }
    }

    /// Carries the reactions out in their order, because a later order for a watch replaces an earlier one.
    async fn react(&self, process: &Process) -> anyhow::Result<()> {
        loop {
            let next = self.queue.borrow().front().cloned();
            match next {
                None => {
                    self.queued.notified().await;
                    continue;
                }
                Some(Reaction::Order((server, id), action)) => self.order(server, id, action).await?,
                Some(Reaction::Kill) => {
                    process.kill().await?;
                    self.direct(|director, _| director.killed());
                }
            }
            self.queue.borrow_mut().pop_front();
        }
    }

    async fn order(&self, server: usize, request: u64, action: Action) -> anyhow::Result<()> {
        let request = objects::request(Method::POST, ORDERS, &json!([Order { request, action }]))?;
        let sent = self.servers[server].request_text(request).await;
        let sent = sent.map(drop).map_err(anyhow::Error::from);
        if sent.as_ref().is_err_and(|error| requests::is_status(error, 400)) {
            return sent
                .context("the API server doesn't know this fault; start the cluster with this release");
        }
        sent.context("failed to send an order to the API server")
    }
}
