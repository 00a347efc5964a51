//! Checks the API servers, including those that are down and only known from their machine records.

use super::Part;
use crate::access::Access;
use apiserver_server::store_health::{Machine, host};
use futures::future::join_all;
use trireme_config::api;
use trireme_config::flags::Location;
use trireme_host::output::explain;

/// Queries all API servers concurrently. `listed` has the endpoints of the `kubernetes` Service.
pub(super) async fn ask(access: &Access, listed: &[String], machines: &[Machine]) -> Vec<Part> {
    let recorded = || {
        machines
            .iter()
            .filter_map(|machine| Some((machine.api.as_ref()?, Some(machine))))
    };
    let others = listed
        .iter()
        .filter(|listed| recorded().all(|(api, _)| host(api) != host(listed)));
    let part = async |(address, machine): (&String, Option<&Machine>)| {
        let said = match access.client_of(address) {
            Ok(client) => answers(&client).await,
            Err(error) => Err(explain(&error)),
        };
        Part {
            machine: machine.map(|machine| machine.name.clone()),
            release: machine.map(|machine| machine.release.clone()),
            place: machine.map(Location::from).unwrap_or_default(),
            ..Part::new(address.clone(), said)
        }
    };
    let mut parts = join_all(recorded().chain(others.map(|address| (address, None))).map(part)).await;
    parts.sort_by(|a, b| (&a.machine, &a.name).cmp(&(&b.machine, &b.name)));
    parts
}

/// Checks that an API server is ready. The error is a one-line reason.
pub async fn answers(client: &kube::Client) -> Result<(), String> {
    api::healthy(client).await.map_err(
        |error| match error.root_cause().downcast_ref::<std::io::Error>() {
            Some(cause) => format!("unreachable: {cause}"),
            None => failed_checks(&explain(&error)),
        },
    )
}

/// Summarizes the failed checks in a `/readyz` response. Text in any other format is returned on a single line.
pub(super) fn failed_checks(response: &str) -> String {
    let failed = response
        .lines()
        .filter_map(|line| line.strip_prefix("[-]")?.split_once(" failed: "));
    let say = |(check, reason): (&str, &str)| {
        let what = match check {
            "etcd" => "can't use the store".to_owned(),
            "shutdown" => "is shutting down".to_owned(),
            "stored-objects" => "can't read a stored value; its log names the key".to_owned(),
            "informer-sync" => "is filling its caches".to_owned(),
            "poststarthook/start-up-objects" => "is starting".to_owned(),
            other => format!("fails the check {other}"),
        };
        match reason {
            "reason withheld" => what,
            reason => format!("{what} ({reason})"),
        }
    };
    let said: Vec<String> = failed.map(say).collect();
    if said.is_empty() {
        return response.split_whitespace().collect::<Vec<_>>().join(" ");
    }
    said.join("; ")
}
