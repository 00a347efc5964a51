use super::server::Plan;
use super::waiting::{pending, verdict};
use super::wanted::Wanted;
use crate::desired::files::{Contents, settings_of};
use crate::desired::local::{Applied, Edit, Local, Memory};
use crate::desired::rollout::{Part as Role, Progress, Rollout, failed_upgrade};
use crate::desired::settings::Settings;
use crate::desired::state::{Failure, Outcome, Report, Reporter, State};
use std::collections::BTreeSet;
use std::fs::{read_to_string, write};
use std::path::Path;
use trireme_config::config_file::cluster::ClusterFile;
use trireme_config::machine::Part;
use trireme_config::saved::server_of;

const BASE: &str = "# Ours\npki: /p\naddress: 10.0.0.1\n";

fn declared(more: &str) -> (Settings, Contents) {
    settings_of(&server_of(&format!("{BASE}{more}")).unwrap()).unwrap()
}

fn settings(more: &str) -> Settings {
    declared(more).0
}

fn server(revision: u64, running: &Settings) -> Reporter {
    Reporter {
        name: String::new(),
        address: String::new(),
        release: String::new(),
        report: Some(Report {
            revision,
            running: Some(running.clone()),
            ..Report::default()
        }),
    }
}

fn failure(revision: u64) -> Failure {
    Failure {
        revision,
        machine: "m2".to_owned(),
        reason: "no".to_owned(),
    }
}

fn applied(revision: u64, enforced: u64, settings: Settings) -> Applied {
    Applied {
        revision,
        enforced,
        settings,
    }
}

pub(super) fn file(text: &str) -> ClusterFile {
    let file = ClusterFile::parse(&format!("apiVersion: trireme.io/v1\nkind: Cluster\n{text}"));
    file.expect(text).unwrap()
}

pub(super) fn wanted(text: &str, state: &State) -> anyhow::Result<Wanted> {
    Wanted::new(&file(text), state, Path::new("/p"))
}

#[test]
fn defaults_and_what_describes_one_machine_are_not_shared() {
    let own = "name: m2\nzone: b\nnode-startup-grace-period: 60s\nlease-reads: true";
    assert_eq!(settings(own), Settings::default());
}

#[test]
fn a_failure_returns_to_the_last_settings_that_a_server_has_started_with() {
    let good = settings("api-faults: true");
    let bad = settings("oidc-issuer-url: a\noidc-client-id: b");
    let worse = settings("");
    let first = State::first(good.clone());
    assert!(first.undo(&failure(1), 0).is_none());
    let servers = [server(1, &good)];
    let third = first.next(bad, &servers, 100).next(worse, &servers, 100);
    assert!(third.undo(&failure(2), 100).is_none());
    let undone = third.undo(&failure(3), 100).unwrap();
    assert_eq!((undone.revision, &undone.servers), (4, &good));
    assert!(undone.undo(&failure(4), 100).is_none());
    assert!(
        third.undo(&failure(3), 100_000).is_none(),
        "a server that was off for long"
    );
}

#[test]
fn an_edit_is_adopted_once_all_servers_run_with_it() {
    let plain = settings("");
    let edited = settings("anonymous-auth: false");
    let state = State::first(plain.clone());
    let silent = Reporter {
        report: None,
        ..server(1, &edited)
    };
    for other in [server(1, &plain), server(0, &edited), silent] {
        assert!(state.adopt(&edited, &[server(1, &edited), other]).is_none());
    }
    assert!(state.adopt(&edited, &[]).is_none());
    let adopted = state.adopt(&edited, &[server(1, &edited), server(1, &edited)]);
    assert_eq!(adopted.unwrap().servers, edited);
}

#[test]
fn a_server_keeps_its_edits_until_a_file_is_applied() {
    let directory = tempfile::tempdir().unwrap();
    let local = Local::new(directory.path(), Part::Server);
    let edit = "anonymous-auth: false\n";
    let former = applied(1, 0, settings(""));
    let planned = |wanted: &Applied| {
        write(local.config(), format!("{BASE}{edit}")).unwrap();
        let plan = Plan::new(&local, &settings(edit), &former, wanted, &Contents::default()).unwrap();
        plan.edits.iter().for_each(|edit| edit.write().unwrap());
        let text = read_to_string(local.config()).unwrap();
        (plan.restarts, text.strip_prefix(BASE).unwrap().to_owned())
    };
    let faults = "api-faults: true\n";
    assert_eq!(
        planned(&applied(2, 0, settings(faults))),
        (true, format!("{edit}{faults}"))
    );
    assert_eq!(
        planned(&applied(2, 2, settings(faults))),
        (true, faults.to_owned())
    );
    assert_eq!(planned(&applied(2, 2, settings(edit))), (false, edit.to_owned()));
}

#[test]
fn a_trial_that_crashes_puts_configuration_and_files_back() {
    let directory = tempfile::tempdir().unwrap();
    let local = Local::new(directory.path(), Part::Server);
    let file = directory.path().join("profiles");
    let line = format!("scheduler-config: {}\n", file.display());
    write(&file, "new").unwrap();
    let (new, contents) = declared(&format!("{line}api-faults: true"));
    write(&file, "old").unwrap();
    write(local.config(), format!("{BASE}{line}")).unwrap();
    let former = applied(1, 0, settings(&line));
    let wanted = applied(2, 2, new);

    write(&file, "somebody else's").unwrap();
    let plan = Plan::new(&local, &former.settings, &former, &wanted, &contents).unwrap();
    assert!(plan.edits.iter().all(|edit| edit.path != file));

    write(&file, "old").unwrap();
    let plan = Plan::new(&local, &former.settings, &former, &wanted, &contents).unwrap();
    local
        .begin_trial(&mut Memory::default(), wanted, "m1", &plan.edits)
        .unwrap();
    assert!(!local.note_start().unwrap() && local.is_unchanged());
    local.note_stop().unwrap();
    assert_eq!(read_to_string(&file).unwrap(), "new");
    assert_eq!(
        [(); 3].map(|()| local.note_start().unwrap()),
        [false, false, true]
    );
    assert_eq!(read_to_string(&file).unwrap(), "old");
    assert_eq!(read_to_string(local.config()).unwrap(), format!("{BASE}{line}"));
    assert_eq!(local.load().unwrap().failure.unwrap().revision, 2);
    assert!(!local.is_unchanged());
}

#[test]
fn a_file_that_cannot_be_read_is_kept_on_the_way_back() {
    let directory = tempfile::tempdir().unwrap();
    let local = Local::new(directory.path(), Part::Agent);
    let path = directory.path().join("file");
    write(local.config(), "").unwrap();
    let edit = Edit {
        path: path.clone(),
        before: Some(b"old".to_vec()),
        after: Some(b"new".to_vec()),
    };
    let tried = applied(2, 2, settings(""));
    local
        .begin_trial(&mut Memory::default(), tried, "w1", &[edit])
        .unwrap();
    std::fs::remove_file(&path).unwrap();
    std::os::unix::fs::symlink(&path, &path).unwrap();
    assert_eq!(
        [(); 3].map(|()| local.note_start().unwrap()),
        [false, false, true]
    );
    assert_eq!(read_to_string(&path).unwrap(), "old");
    assert!(path.with_extension("replaced-1").is_symlink());
}

#[test]
fn a_file_is_compared_by_its_meaning() {
    let state = State::first(settings(
        "pod-cidr: 10.160.0.0/11\nnode-monitor-grace-period: 60s\napi-faults: true",
    ));
    let text = "servers: {node-monitor-grace-period: 1m, anonymous-auth: no}\nnodes: {max-pods: 200}\n\
                machines: [{name: w1, address: 10.0.0.4, max-pods: 50}]";
    let expected = [
        "servers: anonymous-auth changes from the default to false",
        "servers: api-faults changes from true to the default",
        "nodes: max-pods changes from the default to 200",
        "node w1: max-pods changes from the default to 50",
    ];
    assert_eq!(wanted(text, &state).unwrap().differences(&state), expected);
    for (text, said) in [
        (
            "servers: {pod-cidr: 10.1.0.0/16}",
            "chosen when the cluster is created",
        ),
        ("servers: {oidc-issuer-url: a}", "--oidc-client-id"),
        (
            "servers: {scheduler-config: /no/such}",
            "there is no file /no/such",
        ),
    ] {
        let error = format!("{:#}", wanted(text, &state).err().expect(text));
        assert!(error.contains(said), "{error}");
    }
}

#[test]
fn apply_waits_only_for_machines_that_can_still_follow() {
    let machine = |name: &str, part, revision, failure| {
        let report = Report {
            revision,
            failure,
            ..Report::default()
        };
        Progress::new(name.to_owned(), part, Some(report), 2)
    };
    let mut rollout = Rollout {
        revision: 2,
        undone: None,
        failed_upgrade: None,
        pending_upgrade: None,
        machines: vec![
            machine("m1", Role::Server, 1, None),
            machine("w1", Role::Node, 1, None),
        ],
    };
    let absent = BTreeSet::from(["server m1".to_owned()]);
    assert_eq!(pending(&rollout, &BTreeSet::new()).unwrap().name, "m1");
    assert_eq!(pending(&rollout, &absent).unwrap().name, "w1");
    assert!(rollout.problem().is_none());
    rollout
        .machines
        .push(machine("w2", Role::Node, 1, Some(failure(2))));
    assert!(pending(&rollout, &absent).is_none());
    assert!(verdict(&rollout, 2).is_err() && rollout.problem().is_some());
}

#[test]
fn an_agent_remembers_its_cluster_through_later_revisions() {
    let directory = tempfile::tempdir().unwrap();
    let local = Local::new(directory.path(), Part::Agent);
    let [own, other] = [1, 2].map(trireme_config::identity::ClusterId);
    let mut memory = local.load().unwrap();
    assert!(memory.check_cluster(own).is_ok());
    memory.cluster = Some(own);
    local.accept(&mut memory, Applied::default()).unwrap();
    let memory = local.load().unwrap();
    assert!(memory.check_cluster(own).is_ok() && memory.check_cluster(other).is_err());
}

#[test]
fn the_status_names_only_a_failure_of_the_newest_upgrade() {
    let outcome = |machine: &str, order, failure: Option<&str>| {
        let failure = failure.map(str::to_owned);
        let stopped_by = None;
        (
            machine.to_owned(),
            Outcome {
                order,
                failure,
                stopped_by,
            },
        )
    };
    let failed = || outcome("w1", 1000, Some("no space"));
    assert_eq!(
        failed_upgrade(vec![outcome("m1", 1000, None), failed()]).unwrap(),
        "the upgrade of 1970-01-01T00:00:01Z has failed on w1: no space"
    );
    assert_eq!(failed_upgrade(vec![outcome("m1", 2000, None), failed()]), None);
}
