//! Runs tables of requests and expected responses. `tests/rights/README.md` has their syntax.

use super::target::{Session, Target, data_file};
use crate::cluster::DEADLINE;
use base64::Engine as _;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Runs the scripts one after the other, with shared variables, and reports all unexpected responses.
pub async fn run(target: &Target, names: &[&str]) {
    let mut variables: BTreeMap<String, String> = BTreeMap::new();
    let mut failures = Vec::new();
    for name in names {
        let text = std::fs::read_to_string(data_file(&format!("{name}.script"))).expect("a script");
        let text = text.replace("\n  ", " ");
        let mut session = target.session("root");
        for line in text
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
        {
            let expanded = variables
                .iter()
                .fold(line.to_owned(), |line, (name, value)| line.replace(name, value));
            let mut outcome = Ok(());
            match word(&expanded) {
                ("as", user) => session = target.session(user),
                ("trireme-only", _) if target.is_reference() => break,
                ("trireme-only", _) => {}
                (command @ ("let" | "uid" | "csr"), rest) => {
                    let (name, argument) = word(rest);
                    let value = match command {
                        "uid" => uid(&mut session, argument).await,
                        "csr" => signing_request(argument),
                        _ => argument.to_owned(),
                    };
                    variables.insert(format!("<{name}>"), value);
                }
                ("until", case) => outcome = wait_for(&mut session, case).await,
                _ => outcome = check(&mut session, &expanded).await,
            }
            failures.extend(
                outcome
                    .err()
                    .map(|got| format!("{name}: {line}\n    got {got:.500}")),
            );
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

pub fn word(text: &str) -> (&str, &str) {
    text.split_once(' ').unwrap_or((text, ""))
}

/// `CODES ACTION PATH [BODY] [=> TEXT]`
async fn check(session: &mut Session, case: &str) -> Result<(), String> {
    let (case, text) = case.split_once(" => ").unwrap_or((case, ""));
    let (codes, rest) = word(case);
    let (action, rest) = word(rest);
    let (path, body) = word(rest);
    let reply = session.send(action, path, body).await;
    let status: Value = serde_json::from_str(&reply.body).unwrap_or_default();
    let message = status["message"].as_str().unwrap_or(&reply.body);
    if codes.split(',').any(|code| code.parse() == Ok(reply.code)) && message.contains(text) {
        Ok(())
    } else {
        Err(format!("{} {message}", reply.code))
    }
}

async fn wait_for(session: &mut Session, case: &str) -> Result<(), String> {
    let deadline = Instant::now() + DEADLINE;
    loop {
        let outcome = check(session, case).await;
        if outcome.is_ok() || Instant::now() > deadline {
            return outcome;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn uid(session: &mut Session, path: &str) -> String {
    let object: Value = serde_json::from_str(&session.send("GET", path, "").await.body).expect("JSON");
    object["metadata"]["uid"].to_string()
}

/// `spec.request` in JSON, for a member of `system:nodes` with one or two common names.
fn signing_request(common_names: &str) -> String {
    let mut params = rcgen::CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params
        .distinguished_name
        .push(rcgen::DnType::OrganizationName, "system:nodes");
    // rcgen keeps one value of each type, so the second name is given by its OID.
    let types = [
        rcgen::DnType::CommonName,
        rcgen::DnType::CustomDnType(vec![2, 5, 4, 3]),
    ];
    for (kind, name) in types.into_iter().zip(common_names.split(' ')) {
        params.distinguished_name.push(kind, name);
    }
    let key = trireme_tls::generate_key().expect("a key");
    let pem = params
        .serialize_request(&key)
        .expect("a request")
        .pem()
        .expect("PEM");
    format!("\"{}\"", base64::engine::general_purpose::STANDARD.encode(pem))
}
