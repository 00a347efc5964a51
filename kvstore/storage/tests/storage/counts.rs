//! Counts of thousands of keys: they are exact, and don't visit every key.

use bytes::Bytes;
use kvstore_core::{
    BoundedRead, Command, Overlay, PageCounts, Reservation, Space, apply, encoded_range, range, range_page,
};
use kvstore_storage::{Engine, MemoryDisk};
use proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest};
use std::time::Duration;

fn run(engine: &dyn Engine, command: &Command) {
    let view = engine.view();
    let mut state = Overlay::new(&*view);
    apply(&mut state, command)
        .expect("readable")
        .reply
        .expect("applies");
    engine.write(&state.into_batch()).expect("the disk works");
}

fn put(engine: &dyn Engine, number: u32) {
    let command = Command {
        put: Some(PutRequest {
            key: format!("key/{number:05}").into(),
            ..PutRequest::default()
        }),
        ..Command::default()
    };
    run(engine, &command);
}

#[test]
fn counts_stay_exact_across_many_stretches() {
    let engine = MemoryDisk::new().open(Duration::ZERO);
    let count = |start: &str, end: &str| {
        let request = RangeRequest {
            key: Bytes::from(start.to_owned()),
            range_end: Bytes::from(end.to_owned()),
            count_only: true,
            ..RangeRequest::default()
        };
        range(&*engine.view(), &request).expect("readable").count
    };
    // Insert the keys out of order, so that buckets are split in the middle.
    for step in 0..3000 {
        put(&engine, step * 7919 % 3000);
    }
    assert_eq!(count("key/", "key0"), 3000);
    assert_eq!(count("key/00500", "key/02500"), 2000);
    assert_eq!(count("key/00501", "\0"), 2499);
    let delete = Command {
        delete_range: Some(DeleteRangeRequest {
            key: "key/00400".into(),
            range_end: "key/02000".into(),
            prev_kv: false,
        }),
        ..Command::default()
    };
    run(&engine, &delete);
    assert_eq!(count("key/", "key0"), 1400);
    assert_eq!(count("key/00399", "key/02001"), 2);
    assert_eq!(count("key/00400", "key/02000"), 0);
    let view = engine.view();
    let mut stretches = view.cursor(Space::Counts);
    stretches.seek(&[]).expect("readable");
    let mut seen = 0;
    while stretches.entry().is_some() {
        seen += 1;
        stretches.advance().expect("readable");
    }
    assert!(seen > 2, "the table has {seen} stretches");
}

#[test]
fn a_page_at_an_old_revision_does_not_visit_the_keys_after_it() {
    let engine = MemoryDisk::new().open(Duration::ZERO);
    let counts = PageCounts::default();
    let page_from = |start: &'static str, revision: i64| RangeRequest {
        key: start.into(),
        range_end: "\0".into(),
        limit: 10,
        revision,
        ..RangeRequest::default()
    };
    (0..3000).for_each(|number| put(&engine, number));
    let first = range_page(
        &*engine.view(),
        &page_from("\0", 0),
        &counts,
        &mut Reservation::unlimited(),
    )
    .expect("a page");
    let revision = first.header.expect("a header").revision;
    (3000..5500).for_each(|number| put(&engine, number));

    let view = engine.view();
    let bounded = || BoundedRead::new(&*view, 100_000);
    let second = page_from("key/00009\0", revision);
    assert!(range(&bounded(), &second).is_err(), "counting exceeds the budget");
    let page = encoded_range(&bounded(), &second, &counts, &mut Reservation::unlimited())
        .expect("within the budget");
    assert_eq!(page.expect("a plain range").count, 2990);
    let third = range_page(
        &bounded(),
        &page_from("key/00019\0", revision),
        &counts,
        &mut Reservation::unlimited(),
    );
    assert_eq!(third.expect("within the budget").count, 2980);
}

#[test]
fn a_count_at_an_old_revision_reads_the_later_changes_and_not_all_keys() {
    let engine = MemoryDisk::new().open(Duration::ZERO);
    (0..20_000).for_each(|number| put(&engine, number));
    let revision = 20_001;
    (19_000..21_500).for_each(|number| put(&engine, number));
    let request = RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        limit: 10,
        revision,
        ..RangeRequest::default()
    };
    let view = engine.view();
    let page = range(&BoundedRead::new(&*view, 4 << 20), &request);
    assert_eq!(page.expect("within the budget").count, 20_000);
}
