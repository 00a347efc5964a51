//! Every user sends every action to every route. The verdicts are compared with those that
//! kube-apiserver gave.

use super::routes::{self, Route};
use super::script::{self, word};
use super::target::{Reply, Session, Target, data_file};
use serde_json::Value;
use std::collections::BTreeMap;

/// The name in the data files, and the identity. `cluster.script` gives them their roles.
const USERS: [(&str, &str); 7] = [
    ("anonymous", "anonymous"),
    ("view", "view"),
    ("edit", "edit"),
    ("admin", "admin"),
    ("owner", "owner"),
    ("node", "system:node:own system:nodes"),
    ("join-token", "join-token"),
];
const ACTIONS: [&str; 7] = ["GET", "WATCH", "POST", "PUT", "PATCH", "APPLY", "DELETE"];
const RECORD: &str = "upstream-verdicts.txt";

const SUCCEEDED: char = '+';
/// The request passed the guards and failed later, for example because the object doesn't exist.
const PASSED: char = '~';
/// Not authenticated, forbidden, or no such route.
const DENIED: char = '-';

/// By path: a word for each user, with a verdict for each action.
type Verdicts = BTreeMap<String, Vec<String>>;

#[tokio::test(flavor = "multi_thread")]
async fn strangers_and_join_tokens_get_nothing_that_upstream_denies() {
    check(&["anonymous", "join-token"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_roles_get_nothing_that_upstream_denies() {
    check(&["view", "edit", "admin"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_owner_of_a_namespace_gets_nothing_that_upstream_denies() {
    check(&["owner"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_gets_nothing_that_upstream_denies() {
    check(&["node"]).await;
}

/// With kube-apiserver as the target, this records the verdicts of all users instead.
async fn check(names: &[&str]) {
    let target = Target::start().await;
    script::run(&target, &["cluster", "matrix"]).await;
    let mut root = target.session("root");
    let routes = routes::all(&mut root).await;
    // The word of a user who isn't checked stays empty.
    let columns = USERS.map(|(name, user)| {
        let actions: &[&str] = if target.is_reference() || names.contains(&name) {
            &ACTIONS
        } else {
            &[]
        };
        column(target.session(user), actions, &routes)
    });
    let mut verdicts = Verdicts::new();
    for column in futures::future::join_all(columns).await {
        for (route, word) in routes.iter().zip(column) {
            verdicts.entry(route.path.clone()).or_default().push(word);
        }
    }
    if target.is_reference() {
        record(&mut root, &verdicts).await;
    } else {
        compare(names, &verdicts);
    }
}

async fn column(mut session: Session, actions: &[&str], routes: &[Route]) -> Vec<String> {
    let mut words = Vec::new();
    for route in routes {
        let mut word = String::new();
        for &action in actions {
            let body = match action {
                "POST" | "PUT" | "APPLY" => route.body.as_str(),
                "PATCH" => r#"{"metadata": {"labels": {"changed": "yes"}}}"#,
                _ => "",
            };
            word.push(verdict(&session.send(action, &route.path, body).await));
        }
        words.push(word);
    }
    words
}

fn verdict(reply: &Reply) -> char {
    let names_an_object = || {
        serde_json::from_str::<Value>(&reply.body).is_ok_and(|status| status["details"]["name"].is_string())
    };
    match reply.code {
        200..300 => SUCCEEDED,
        404 if names_an_object() => PASSED,
        401 | 403..=405 => DENIED,
        429 => panic!("flow control hides the verdict"),
        _ => PASSED,
    }
}

async fn record(root: &mut Session, verdicts: &Verdicts) {
    let version: Value = serde_json::from_str(&root.send("GET", "/version", "").await.body).expect("JSON");
    let mut text = format!(
        "# Recorded from kube-apiserver {} for {} paths. A path that isn't here was denied to all.\n\
         # Columns: {}. In each: {}.\n\
         # {SUCCEEDED} succeeded, {PASSED} passed the guards and failed later, {DENIED} denied or no such route.\n",
        version["gitVersion"],
        verdicts.len(),
        USERS.map(|(name, _)| name).join(" "),
        ACTIONS.join(" ")
    );
    for (path, words) in verdicts {
        if words.concat().contains([SUCCEEDED, PASSED]) {
            text.push_str(&format!("{} {path}\n", words.join(" ")));
        }
    }
    std::fs::write(data_file(RECORD), text).expect("written");
}

fn rows(file: &str) -> Vec<String> {
    let text = std::fs::read_to_string(data_file(file)).expect("a data file");
    let rows = text
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    rows.map(str::to_owned).collect()
}

fn recorded() -> Verdicts {
    let read = |row: &String| {
        let (words, path) = row.rsplit_once(' ').expect("verdicts and a path");
        (path.to_owned(), words.split(' ').map(str::to_owned).collect())
    };
    rows(RECORD).iter().map(read).collect()
}

/// Denials of requests that succeed upstream count too. Otherwise a server that denies everything would pass.
fn compare(names: &[&str], ours: &Verdicts) {
    let upstream = recorded();
    let all_denied = vec![DENIED.to_string().repeat(ACTIONS.len()); USERS.len()];
    let mut listed: Vec<(String, usize)> = rows("differences.txt").into_iter().map(|row| (row, 0)).collect();
    listed.retain(|(row, _)| names.iter().any(|name| matches(word(word(row).1).0, name)));
    let mut counts: BTreeMap<(char, char), usize> = BTreeMap::new();
    let mut failures = Vec::new();
    for (path, words) in ours {
        let theirs = upstream.get(path).unwrap_or(&all_denied);
        let requests = USERS
            .into_iter()
            .zip(theirs)
            .zip(words)
            .flat_map(|(((user, _), theirs), ours)| {
                ACTIONS
                    .map(|action| (user, action))
                    .into_iter()
                    .zip(theirs.chars().zip(ours.chars()))
            });
        for ((user, action), pair) in requests {
            *counts.entry(pair).or_default() += 1;
            let difference = match pair {
                (DENIED, SUCCEEDED) => "allows",
                (DENIED, PASSED) => "passes",
                (PASSED, SUCCEEDED) => "accepts",
                (SUCCEEDED, DENIED) => "denies",
                _ => continue,
            };
            let found = [difference, user, action, path.as_str()];
            match listed.iter_mut().find(|(row, _)| describes(row, found)) {
                Some((_, uses)) => *uses += 1,
                None => failures.push(found.join(" ")),
            }
        }
    }
    println!("requests by the verdicts of upstream and Trireme: {counts:?}");
    for (row, uses) in listed {
        println!("{uses:5} {row}");
        if uses == 0 {
            failures.push(format!("listed, but not found: {row}"));
        }
    }
    assert!(
        failures.is_empty(),
        "differences from upstream:\n{}",
        failures.join("\n")
    );
}

fn describes(row: &str, found: [&str; 4]) -> bool {
    let mut words = row.split(' ');
    found
        .into_iter()
        .all(|value| words.next().is_some_and(|patterns| matches(patterns, value)))
}

/// Commas separate alternatives, and each of them can contain one `*`.
fn matches(patterns: &str, value: &str) -> bool {
    patterns.split(',').any(|pattern| match pattern.split_once('*') {
        Some((start, end)) => value.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        None => value == pattern,
    })
}
