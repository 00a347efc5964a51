//! An administrator's requests. With kubectl, they would take more CPU time than the cluster.

use http::Method;
use serde_json::{Value, json};
use std::time::Duration;
use support::Env;
use test_harness::{Machine, wait};
use tokio::runtime::{Builder, Runtime};
use trireme_config::api::{as_admin, is_status};
use trireme_config::pki::Pki;

const TIMEOUT: Duration = Duration::from_secs(90);

/// A client with a server's present keys. Its thread must be in the server's network.
pub struct Api {
    client: kube::Client,
    runtime: Runtime,
}

impl Api {
    pub fn new(server: &Machine) -> Self {
        // A worker keeps the connection responsive between requests. It inherits the network.
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("a runtime");
        let servers = [format!("{}:6443", server.address)];
        let pki = Pki::new(&server.path("/etc/trireme"));
        let client = runtime.block_on(async { as_admin(&Env::production(), &servers, &pki) });
        Self {
            client: client.expect("a client"),
            runtime,
        }
    }

    /// Sends a request to a path below `/api/v1`, unless it is absolute.
    pub fn attempt(&self, method: Method, path: &str, body: Option<&Value>) -> anyhow::Result<String> {
        let format = if method == Method::PATCH {
            "application/merge-patch+json"
        } else {
            "application/json"
        };
        let request = http::Request::builder()
            .method(method)
            .uri(if path.starts_with('/') {
                path.to_owned()
            } else {
                format!("/api/v1/{path}")
            })
            .header("content-type", format)
            .body(body.map(Value::to_string).unwrap_or_default().into_bytes())?;
        self.runtime
            .block_on(async { Ok(tokio::time::timeout(TIMEOUT, self.client.request_text(request)).await??) })
    }

    pub fn send(&self, method: Method, path: &str, body: &Value) -> Value {
        let response = self.attempt(method.clone(), path, Some(body));
        let text = response.unwrap_or_else(|error| panic!("{method} {path}: {error}"));
        serde_json::from_str(&text).expect("JSON")
    }

    /// Returns null if there is no such object.
    pub fn get(&self, path: &str) -> Value {
        match self.attempt(Method::GET, path, None) {
            Ok(text) => serde_json::from_str(&text).expect("JSON"),
            Err(error) if is_status(&error, 404) => Value::Null,
            Err(error) => panic!("GET {path}: {error}"),
        }
    }

    pub fn list(&self, path: &str) -> Vec<Value> {
        serde_json::from_value(self.get(path)["items"].take()).expect("a list")
    }

    pub fn get_until(&self, what: &str, path: &str, is_good: impl Fn(&Value) -> bool) -> Value {
        let mut object = Value::Null;
        wait(what, || {
            object = self.get(path);
            is_good(&object)
                .then_some(())
                .ok_or_else(|| format!("{path} has the status {}", object["status"]))
        });
        object
    }

    /// Creates an object, or merges it into the one that exists.
    pub fn apply(&self, collection: &str, object: &Value) {
        let path = format!("{collection}/{}", text(&object["metadata"]["name"]));
        match self.get(&path) {
            Value::Null => self.send(Method::POST, collection, object),
            _ => self.send(Method::PATCH, &path, object),
        };
    }

    /// Deletes an object, and waits until it is gone.
    pub fn delete(&self, path: &str) {
        self.send(Method::DELETE, path, &json!({}));
        self.get_until("a deletion", path, Value::is_null);
    }
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is no string"))
}
