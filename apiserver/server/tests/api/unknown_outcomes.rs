//! The connection between an API server and the store breaks during a write, as at a failover.

use crate::cluster::{Client, Cluster, MAPS, until};
use http::Method;
use serde_json::{Value, json};
use std::io;
use std::sync::{Arc, Mutex};
use support::{BoxedIo, Listener, Network, TokioNetwork};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::Notify;

const SERVICES: &str = "/api/v1/namespaces/default/services";

#[derive(Clone, Copy, PartialEq)]
enum Lost {
    Request,
    Reply,
}

/// A relay that, once armed, loses the next request that contains a mark, or that request's response.
#[derive(Default)]
struct Trap {
    armed: Mutex<Option<(&'static str, Lost)>>,
    sprung: Notify,
    break_connection: Notify,
}

struct Relay(Arc<Trap>);

#[async_trait::async_trait]
impl Network for Relay {
    async fn connect(&self, address: &str) -> io::Result<BoxedIo> {
        let store = TokioNetwork.connect(address).await?;
        let (client, server) = tokio::io::duplex(1 << 20);
        tokio::spawn(relay(Box::new(server), store, Arc::clone(&self.0)));
        Ok(Box::new(client))
    }

    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        TokioNetwork.listen(address).await
    }
}

async fn relay(mut server: BoxedIo, mut store: BoxedIo, trap: Arc<Trap>) -> io::Result<()> {
    let mut request = Vec::with_capacity(1 << 20);
    let mut response = Vec::with_capacity(1 << 20);
    loop {
        request.clear();
        response.clear();
        let count = tokio::select! {
            count = server.read_buf(&mut request) => count?,
            count = store.read_buf(&mut response) => count?,
        };
        if count == 0 {
            return Ok(());
        }
        let text = String::from_utf8_lossy(&request);
        let sprung = trap
            .armed
            .lock()
            .expect("no panic")
            .take_if(|(mark, _)| text.contains(*mark));
        if let Some((_, lost)) = sprung {
            trap.sprung.notify_one();
            if lost == Lost::Reply {
                store.write_all(&request).await?;
                // The end of the request may follow in a frame of its own.
                let rest = tokio::io::copy(&mut server, &mut store);
                tokio::select! {
                    _ = rest => {}
                    () = trap.break_connection.notified() => {}
                }
            } else {
                trap.break_connection.notified().await;
            }
            return Ok(());
        }
        store.write_all(&request).await?;
        server.write_all(&response).await?;
    }
}

/// Two API servers on one store; the first is behind the relay.
struct Pair {
    _cluster: Cluster,
    trap: Arc<Trap>,
    broken: Client,
    other: Client,
}

impl Pair {
    async fn start() -> Self {
        // The outcome of a lost creation stays unknown only on a store without reliable progress notices.
        let mut cluster = Cluster::start_on_etcd().await;
        let trap = Arc::new(Trap::default());
        cluster.network = Arc::new(Relay(Arc::clone(&trap)));
        cluster.add_server().await;
        Self {
            broken: cluster.client_to(1, Some(&cluster.admin())),
            other: cluster.client(),
            _cluster: cluster,
            trap,
        }
    }

    /// The status code of `write`, of which a part is lost. `meanwhile` runs before the connection breaks.
    async fn lose(
        &self,
        loss: (&'static str, Lost),
        write: impl Future<Output = (u16, Value)>,
        meanwhile: impl Future<Output = ()>,
    ) -> u16 {
        *self.trap.armed.lock().expect("no panic") = Some(loss);
        let breaking = async {
            self.trap.sprung.notified().await;
            meanwhile.await;
            self.trap.break_connection.notify_one();
        };
        let ((code, _), ()) = tokio::join!(write, breaking);
        code
    }

    /// Waits until the other server has an object that contains `mark`.
    async fn shows(&self, path: &str, mark: &str) {
        until(mark, async || {
            let (code, text) = self.other.text(path).await;
            code == 200 && text.contains(mark)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_takes_effect_once_and_an_unknown_outcome_is_reported_as_unknown() {
    let pair = Pair::start().await;
    let Pair { broken, other, .. } = &pair;
    let path = &format!("{MAPS}/a");
    let metadata = json!({"name": "a", "finalizers": ["a.b/1", "a.b/2"]});
    let mut map = broken.create(MAPS, json!({"metadata": metadata})).await;

    // Two clients make the same change to the same version. Only one may win.
    map["data"] = json!({"n": "mark-1"});
    let wins = async { assert_eq!(other.json(Method::PUT, path, &map).await.0, 200) };
    let put = broken.json(Method::PUT, path, &map);
    // The stored values differ only if the time in their managed fields does.
    let code = pair.lose(("mark-1", Lost::Request), put, wins).await;
    std::assert_matches!(code, 409 | 500);

    // A change that wasn't stored is repeated, also after a different one.
    let patch = json!({"data": {"n": "mark-2"}});
    let patch = broken.merge(path, &patch);
    let label = json!({"metadata": {"labels": {"other": "writer"}}});
    let first = async { assert_eq!(other.merge(path, &label).await.0, 200) };
    assert_eq!(pair.lose(("mark-2", Lost::Request), patch, first).await, 200);

    // A patch that was stored isn't applied again, even if it started from the cache.
    assert_eq!(broken.get(MAPS).await.0, 200);
    let patch = json!([{"op": "remove", "path": "/metadata/finalizers/0"},
        {"op": "add", "path": "/data/n", "value": "mark-3"}]);
    let patch = broken.typed(Method::PATCH, path, "application/json-patch+json", &patch);
    let stored = pair.shows(path, "mark-3");
    assert_eq!(pair.lose(("mark-3", Lost::Reply), patch, stored).await, 500);
    assert_eq!(
        other.get(path).await.1["metadata"]["finalizers"],
        json!(["a.b/2"])
    );

    // A creation is recognized by its UID.
    let path = &format!("{MAPS}/mark-4");
    let create = broken.post(MAPS, json!({"metadata": {"name": "mark-4"}}));
    let stored = pair.shows(path, "mark-4");
    assert_eq!(pair.lose(("mark-4", Lost::Reply), create, stored).await, 201);

    // Of two deletions, only one may win.
    assert_eq!(broken.get(MAPS).await.0, 200);
    let nothing = json!({});
    let wins = async { assert_eq!(other.json(Method::DELETE, path, &nothing).await.0, 200) };
    let delete = broken.json(Method::DELETE, path, &nothing);
    assert_eq!(pair.lose(("mark-4", Lost::Request), delete, wins).await, 500);

    // An object that was created and deleted doesn't come back.
    let path = &format!("{MAPS}/mark-5");
    let create = broken.post(MAPS, json!({"metadata": {"name": "mark-5"}}));
    let deleted = async {
        pair.shows(path, "mark-5").await;
        assert_eq!(other.json(Method::DELETE, path, &nothing).await.0, 200);
    };
    assert_eq!(pair.lose(("mark-5", Lost::Reply), create, deleted).await, 500);
    assert_eq!(other.get(path).await.0, 404);

    // A Service that may still be stored keeps its address.
    let service = json!({"metadata": {"name": "s", "labels": {"l": "mark-6"}},
        "spec": {"clusterIP": "10.96.0.77", "ports": [{"port": 80}]}});
    let create = broken.post(SERVICES, service);
    assert_eq!(pair.lose(("mark-6", Lost::Request), create, async {}).await, 500);
    let address = other
        .get("/apis/networking.k8s.io/v1/ipaddresses/10.96.0.77")
        .await;
    assert_eq!(address.0, 200);
}
