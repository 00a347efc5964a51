use super::{Arc, Budgets, CancellationToken, Client, Clients, Connection, Load, UserInfo, Verb, permits};
use futures::FutureExt as _;
use std::future::{pending, ready};
use std::time::Duration;
use support::{BoxedIo, Descriptors, Traffic};
use tokio::time::advance;

/// Has memory for 16 strangers, and for 32 connections of clients.
fn clients() -> Arc<Clients> {
    Clients::new(Budgets {
        memory_bytes: 12 << 20,
        store_quota_bytes: None,
    })
}

fn user(name: &str) -> UserInfo {
    UserInfo {
        username: name.to_owned(),
        ..UserInfo::default()
    }
}

/// Returns a connection, and the stream that keeps it in the budget.
fn accept(
    all: &Arc<Clients>,
    budget: &Descriptors,
    hang_up: CancellationToken,
) -> (Arc<Connection>, BoxedIo) {
    let remote = ([10, 0, 0, 1], 1).into();
    let accepted = budget.admit(Box::new(tokio::io::empty()), remote, Traffic::Clients);
    (all.accept(accepted.slot, hang_up), accepted.stream)
}

#[test]
fn the_service_accounts_of_a_namespace_leave_descriptors_to_others() {
    let all = clients();
    let budget = Descriptors::with_limit(64);
    let connect = |name: &str| {
        let (connection, stream) = accept(&all, &budget, CancellationToken::new());
        connection
            .identify(&user(name))
            .is_ok()
            .then_some((connection, stream))
    };
    let open = |name: &str| {
        (0..50)
            .map_while(|number| connect(&format!("{name}{number}")))
            .collect::<Vec<_>>()
    };
    let held =
        ["a", "b", "kube-system"].map(|namespace| open(&format!("system:serviceaccount:{namespace}:")));
    assert_eq!(held.each_ref().map(Vec::len), [15, 5, 50]);
    drop(held);
    assert_eq!(*all.held.lock(), Load::default());
    assert!(all.by_name.lock().is_empty() && all.strangers.lock().hang_ups.is_empty());
}

#[test]
fn new_connections_displace_only_those_without_a_user() {
    let all = clients();
    let budget = Descriptors::with_limit(1024);
    let hang_ups = [(); 3].map(|()| CancellationToken::new());
    let [known, anonymous, _silent] = hang_ups.clone().map(|hang_up| accept(&all, &budget, hang_up).0);
    assert!(known.identify(&user("ann")).is_ok() && anonymous.identify(&UserInfo::anonymous()).is_ok());
    let _newer = [(); 16].map(|()| accept(&all, &budget, CancellationToken::new()));
    assert_eq!(
        hang_ups.map(|hang_up| hang_up.is_cancelled()),
        [false, true, true]
    );
}

#[tokio::test]
async fn large_requests_wait_only_for_those_of_their_own_client() {
    let all = clients();
    let [ann, bob] = ["ann", "bob"].map(|name| all.client(&user(name)).expect("limited"));
    let mut working = Box::pin(permits::track(ann.work_on(
        Verb::Create,
        3 << 20,
        pending::<()>(),
    )));
    assert!((&mut working).now_or_never().is_none());
    assert!(
        ann.work_on(Verb::Get, 1 << 20, ready(()))
            .now_or_never()
            .is_some()
    );
    assert!(waits(&ann, 1 << 20) && !waits(&ann, 1000) && !waits(&bob, 1 << 20));
}

#[tokio::test(start_paused = true)]
async fn large_requests_rest_after_their_client_has_held_a_thread() {
    let all = clients();
    let [ann, bob] = ["ann", "bob"].map(|name| all.client(&user(name)).expect("limited"));
    ann.work_on(
        Verb::Create,
        1 << 20,
        Box::pin(advance(Duration::from_millis(200))),
    )
    .await;
    assert!(waits(&ann, 1 << 20) && !waits(&ann, 1000) && !waits(&bob, 1 << 20));
    advance(Duration::from_secs(1)).await;
    assert!(!waits(&ann, 1 << 20));
}

fn waits(client: &Client, bytes: usize) -> bool {
    client
        .work_on(Verb::Create, bytes, ready(()))
        .now_or_never()
        .is_none()
}
