use super::*;
use crate::http::{Response, full, stream_body};
use http_body_util::BodyExt as _;

const LARGE: usize = 1 << 20;

fn begin(all: &InFlight, name: &str, kind: Kind) -> Result<Arc<Transfer>, ApiError> {
    let user = UserInfo {
        username: name.to_owned(),
        ..UserInfo::default()
    };
    all.begin(&user, kind, CancellationToken::new())
}

fn hold(all: &InFlight, name: &str, bytes: usize) -> Charge {
    begin(all, name, Kind::Read).unwrap().charge(bytes)
}

fn may_read(all: &InFlight, name: &str, bytes: usize) -> bool {
    begin(all, name, Kind::Read)
        .unwrap()
        .admit(Response::new(full(vec![0; bytes])))
        .is_ok()
}

#[test]
fn a_user_at_the_limit_gets_only_small_responses() {
    let all = InFlight::default();
    let unread = hold(&all, "ann", USER_BYTES);
    assert!(!may_read(&all, "ann", LARGE));
    assert!(may_read(&all, "ann", 100) && may_read(&all, "bob", LARGE));
    assert!(begin(&all, "ann", Kind::Write).is_ok());
    let _more = hold(&all, "ann", MARGIN_BYTES);
    assert!(begin(&all, "ann", Kind::Write).is_err());
    drop(unread);
    assert!(may_read(&all, "ann", LARGE));
}

#[test]
fn many_users_together_are_limited_but_not_the_control_plane() {
    let all = InFlight::default();
    let _unread = [
        hold(&all, "others", CROWDED_BYTES),
        hold(&all, "ann", CROWDED_USER_BYTES),
    ];
    assert!(!may_read(&all, "ann", LARGE) && may_read(&all, "bob", LARGE));
    let _more = hold(&all, "others", TOTAL_BYTES - CROWDED_BYTES);
    assert!(!may_read(&all, "bob", LARGE) && may_read(&all, "system:kube-scheduler", LARGE));
    assert!(begin(&all, "bob", Kind::Write).is_ok());
}

#[tokio::test]
async fn bytes_count_until_the_connection_drops_them() {
    let all = InFlight::default();
    let response = begin(&all, "ann", Kind::Read)
        .unwrap()
        .send(Response::new(full(vec![0; LARGE])), None);
    assert_eq!(all.total.load(Relaxed), LARGE);
    let frame = response.into_body().frame().await;
    assert_eq!(all.total.load(Relaxed), LARGE);
    drop(frame);
    all.tick();
    assert_eq!(all.total.load(Relaxed), 0);
    assert!(all.open.lock().users.is_empty());
}

#[tokio::test]
async fn a_running_watch_ends_when_its_user_is_far_beyond_the_limit() {
    let all = InFlight::default();
    let events = stream_body(futures::stream::repeat_with(|| Ok("event".into())));
    let mut watch = begin(&all, "ann", Kind::Watch)
        .unwrap()
        .send(Response::new(events), None);
    assert!(watch.frame().await.unwrap().is_ok());
    let _unread = hold(&all, "ann", USER_BYTES + MARGIN_BYTES);
    assert!(watch.frame().await.unwrap().is_err());
}

#[test]
fn only_a_client_that_reads_nothing_is_disconnected() {
    let all = InFlight::default();
    let [stalled, slow, idle, pager] =
        [Kind::Read, Kind::Read, Kind::Watch, Kind::Stream].map(|kind| begin(&all, "ann", kind).unwrap());
    let watch = begin(&all, "bob", Kind::Watch).unwrap();
    let _unread = [&stalled, &slow, &pager, &watch].map(|transfer| transfer.charge(LARGE));
    for _ in 0..=STALL_SECONDS {
        drop(slow.charge(1));
        all.tick();
    }
    assert_eq!(
        [stalled, slow, idle, pager, watch].map(|transfer| transfer.hang_up.is_cancelled()),
        [true, false, false, false, true]
    );
}
