//! Spreads the watches that pods cause over connections to the API servers.
//!
//! A server limits the concurrent requests of a connection, and a watch counts for as long as it is open. At
//! the limit, all further watches would wait. The limit of kube-apiserver is 100
//! (`pkg/server/secure_serving.go` in `k8s.io/apiserver`), and ours is 250.

use kube::Client;
use kubeclient::{ClientConfig, ClientError, ClientHandle, Credentials};
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use support::Env;

/// The number of watches on the agent's first connection, which also carries the watches that
/// every agent has.
const ON_FIRST: usize = 72;
/// The number of watches on each further connection.
const ON_FURTHER: usize = 90;

/// Builds a client around the one of a connection.
pub type ClientLayer = Box<dyn Fn(Client) -> Client + Send + Sync>;

pub struct Connections {
    env: Env,
    layer: ClientLayer,
    first: Arc<Connection>,
    further: Mutex<Further>,
}

/// The connections that exist only while they have watches, and the current settings for a new one.
struct Further {
    config: ClientConfig,
    learned: Vec<String>,
    is_one_of_many: bool,
    open: Vec<Weak<Connection>>,
}

impl Further {
    fn connections(&self) -> impl Iterator<Item = Arc<Connection>> {
        self.open.iter().filter_map(Weak::upgrade)
    }
}

struct Connection {
    client: Client,
    handle: ClientHandle,
}

/// The room for one watch on a connection. Dropping it frees the room.
pub struct WatchSlot(Arc<Connection>);

impl WatchSlot {
    pub fn client(&self) -> Client {
        self.0.client.clone()
    }
}

impl Connections {
    pub fn new(env: &Env, config: ClientConfig, layer: ClientLayer) -> Result<Self, ClientError> {
        let (client, handle) = kubeclient::replaceable_client(env, &config)?;
        Ok(Self {
            env: env.clone(),
            first: Arc::new(Connection {
                client: layer(client),
                handle,
            }),
            layer,
            further: Mutex::new(Further {
                config,
                learned: Vec::new(),
                is_one_of_many: false,
                open: Vec::new(),
            }),
        })
    }

    /// Returns the client for requests, and for the watches that every agent has.
    pub fn client(&self) -> Client {
        self.first.client.clone()
    }

    pub fn servers(&self) -> &kubeclient::Servers {
        self.first.handle.servers()
    }

    /// Returns the settings for another client, with the current servers and credentials.
    pub fn config(&self) -> ClientConfig {
        let further = self.further.lock();
        let mut config = further.config.clone();
        config.servers.retain(|server| !further.learned.contains(server));
        config.servers.extend_from_slice(&further.learned);
        config
    }

    /// Reserves room for a watch, on a new connection if the others are full.
    pub fn watch_slot(&self) -> Result<WatchSlot, ClientError> {
        let mut further = self.further.lock();
        // Each slot holds one reference. The first connection has one more, in `self`.
        if Arc::strong_count(&self.first) <= ON_FIRST {
            return Ok(WatchSlot(Arc::clone(&self.first)));
        }
        further.open.retain(|open| open.strong_count() > 0);
        let with_room = further.open.iter().find(|open| open.strong_count() < ON_FURTHER);
        if let Some(open) = with_room.and_then(Weak::upgrade) {
            return Ok(WatchSlot(open));
        }
        let (client, handle) = kubeclient::replaceable_client(&self.env, &further.config)?;
        handle.servers().learn(further.learned.clone());
        handle
            .servers()
            .replaced_stores()
            .add(self.servers().replaced_stores().ids());
        handle.set_one_of_many(further.is_one_of_many);
        let client = (self.layer)(client);
        let connection = Arc::new(Connection { client, handle });
        further.open.push(Arc::downgrade(&connection));
        Ok(WatchSlot(connection))
    }

    /// Makes all connections use `credentials` for new requests.
    pub fn replace_credentials(&self, credentials: Credentials) -> Result<(), ClientError> {
        let mut further = self.further.lock();
        for open in self.all(&further) {
            open.handle.replace(&credentials)?;
        }
        further.config.credentials = credentials;
        Ok(())
    }

    /// Whether the cluster is large.
    pub fn is_one_of_many(&self) -> bool {
        self.further.lock().is_one_of_many
    }

    /// Applies [`ClientHandle::set_one_of_many`] to all connections.
    pub fn set_one_of_many(&self, is_one_of_many: bool) {
        let mut further = self.further.lock();
        further.is_one_of_many = is_one_of_many;
        for open in self.all(&further) {
            open.handle.set_one_of_many(is_one_of_many);
        }
    }

    /// Passes the API servers that [`Self::servers`] has discovered to the further connections.
    pub fn learn(&self, servers: &[String]) {
        let mut further = self.further.lock();
        further.learned = servers.to_vec();
        for open in further.connections() {
            open.handle.servers().learn(servers.to_vec());
        }
    }

    fn all(&self, further: &Further) -> impl Iterator<Item = Arc<Connection>> {
        std::iter::once(Arc::clone(&self.first)).chain(further.connections())
    }
}

#[cfg(test)]
mod tests {
    use super::{ClientConfig, Connections, Credentials, Env, ON_FIRST, ON_FURTHER};
    use std::sync::Arc;

    #[tokio::test]
    async fn watches_fill_one_connection_after_the_other_and_freed_room_is_used_again() {
        let config = ClientConfig {
            servers: vec!["127.0.0.1:1".to_owned()],
            ca_pem: None,
            credentials: Credentials::Anonymous,
            user_agent: "test".to_owned(),
        };
        let connections =
            Connections::new(&Env::production(), config, Box::new(|client| client)).expect("a client");
        let slot = || connections.watch_slot().expect("a slot");
        let mut slots: Vec<_> = (0..ON_FIRST + ON_FURTHER + 1).map(|_| slot()).collect();
        let groups = slots.chunk_by(|one, other| Arc::ptr_eq(&one.0, &other.0));
        assert_eq!(
            groups.map(<[_]>::len).collect::<Vec<_>>(),
            [ON_FIRST, ON_FURTHER, 1]
        );
        slots.remove(0);
        assert!(Arc::ptr_eq(&slot().0, &connections.first));
    }
}
