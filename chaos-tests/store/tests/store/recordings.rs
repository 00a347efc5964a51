//! Saved histories are checked again with `--check`.

#![allow(clippy::unwrap_used)]

use chaos_store::history::{Answer, Operation, Outcome, Request, WatchSession};
use chaos_store::{Recording, check_history};
use proto::etcdserverpb::{PutRequest, PutResponse, ResponseHeader, WatchCreateRequest, WatchResponse};
use proto::mvccpb::{Event, KeyValue};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// A client puts `written` and gets a response. The recorder sees `seen` at that revision.
fn one_put(written: &'static str, seen: &'static str) -> Recording {
    let header = Some(ResponseHeader {
        revision: 2,
        ..ResponseHeader::default()
    });
    let put = Operation {
        client: "writer".to_owned(),
        member: "store-1",
        called: Duration::from_millis(10),
        returned: Some(Duration::from_millis(20)),
        request: Request::Put(PutRequest {
            key: "key".into(),
            value: written.into(),
            ..PutRequest::default()
        }),
        outcome: Outcome::Answered {
            revision: 2,
            answer: Answer::Put(PutResponse {
                header,
                prev_kv: None,
            }),
        },
    };
    let event = Event {
        kv: Some(KeyValue {
            key: "key".into(),
            value: seen.into(),
            create_revision: 2,
            mod_revision: 2,
            version: 1,
            lease: 0,
        }),
        ..Event::default()
    };
    let response = WatchResponse {
        header,
        events: vec![event],
        ..WatchResponse::default()
    };
    let created = WatchResponse {
        header: Some(ResponseHeader {
            revision: 1,
            ..ResponseHeader::default()
        }),
        created: true,
        ..WatchResponse::default()
    };
    let recorder = WatchSession {
        client: "recorder".to_owned(),
        member: "store-2",
        opened: Duration::ZERO,
        create: WatchCreateRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            start_revision: 1,
            ..WatchCreateRequest::default()
        },
        responses: vec![
            (Duration::from_millis(5), created),
            (Duration::from_millis(15), response),
        ],
        ended: None,
        recorder: true,
    };
    Recording {
        operations: vec![put],
        sessions: vec![recorder],
    }
}

fn saved(recording: &Recording, directory: &Path) -> PathBuf {
    let path = directory.join("new/run.history");
    recording.save(&path);
    path
}

/// Returns the exit code and all output.
fn check(path: &Path) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_chaos-store"));
    let output = command.args(["--print", "--check"]).arg(path).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code(), text)
}

#[test]
fn a_saved_history_breaks_the_same_promise() {
    let recording = one_put("a", "b");
    let directory = tempfile::tempdir().unwrap();
    let violation = check_history(&recording.operations, &recording.sessions).unwrap_err();
    let (code, text) = check(&saved(&recording, directory.path()));
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains(&format!("VIOLATION {violation}\nBROKEN")), "{text}");
}

#[test]
fn a_correct_history_is_printed_as_it_was_recorded_and_passes() {
    let recording = one_put("a", "a");
    let directory = tempfile::tempdir().unwrap();
    let (code, text) = check(&saved(&recording, directory.path()));
    assert_eq!(code, Some(0), "{text}");
    assert!(
        text.contains(&format!("{:?}\n", recording.operations[0])),
        "{text}"
    );
    let response = &recording.sessions[0].responses[1].1;
    assert!(text.contains(&format!("at 15ms: {response:?}\n")), "{text}");
    assert!(text.ends_with("KEPT 1 operations, 1 watches\n"), "{text}");
}

#[test]
fn truncated_and_foreign_files_are_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let path = saved(&one_put("a", "a"), directory.path());
    let whole = std::fs::read(&path).unwrap();
    for (content, reason) in [
        (&whole[..whole.len() - 1], "the file is damaged"),
        (&whole[1..], "not a history of this release"),
    ] {
        std::fs::write(&path, content).unwrap();
        let (code, text) = check(&path);
        assert!(code == Some(4) && text.contains(reason), "{code:?} {text}");
    }
}
