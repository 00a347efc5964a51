use super::{Escalation, EscalationCheck, MAX_REPORT_BYTES};
use crate::authorization::Rule;

/// Rules of the core group as `VERBS RESOURCES [NAMES]`, with commas in lists and semicolons between rules.
fn rules(text: &str) -> Vec<Rule> {
    let rule = |text: &str| {
        let mut lists = text
            .split_whitespace()
            .map(|list| list.split(',').map(str::to_owned).collect::<Vec<_>>());
        Rule {
            verbs: lists.next().unwrap(),
            api_groups: vec![String::new()],
            resources: lists.next().unwrap(),
            resource_names: lists.next().unwrap_or_default(),
            ..Rule::default()
        }
    };
    text.split(';').map(rule).collect()
}

fn with_entries(count: usize) -> [Rule; 1] {
    let list: Vec<String> = (0..count).map(|i| i.to_string()).collect();
    [Rule {
        verbs: list.clone(),
        api_groups: list.clone(),
        resources: list.clone(),
        resource_names: list,
        ..Rule::default()
    }]
}

#[test]
fn what_no_owned_rule_covers_is_reported() {
    for (owned, wanted, missing) in [
        ("get pods; list pods", "get,list pods", None),
        (
            "get pods; list secrets",
            "get,list pods,secrets",
            Some("list pods; get secrets"),
        ),
        ("get secrets mine", "get secrets mine", None),
        ("get secrets mine", "get secrets", Some("get secrets")),
        (
            "get secrets mine",
            "get secrets mine,yours",
            Some("get secrets yours"),
        ),
        ("get secrets *", "get secrets mine", Some("get secrets mine")),
        ("get pods", "* pods", Some("* pods")),
        ("* *", "* *", None),
        ("get */scale", "get a/scale,*/scale", None),
        ("get a/scale", "get */scale", Some("get */scale")),
        ("get pods/,*/", "get pods", Some("get pods")),
    ] {
        let found = EscalationCheck::new(&rules(owned)).confirm(&rules(wanted));
        assert_eq!(
            found.err(),
            missing.map(rules).map(Escalation::NotHeld),
            "{owned} grants {wanted}"
        );
    }
}

#[test]
fn a_rule_with_millions_of_combinations_is_rejected_without_expanding_it() {
    assert_eq!(
        EscalationCheck::new(&[]).confirm(&with_entries(70)),
        Err(Escalation::TooManyPermissions)
    );
    let large = with_entries(15);
    assert_eq!(EscalationCheck::new(&large).confirm(&large), Ok(()));
}

#[test]
fn the_report_of_missing_permissions_is_bounded() {
    let rejection = EscalationCheck::new(&[]).confirm(&with_entries(30)).unwrap_err();
    assert!((MAX_REPORT_BYTES..2 * MAX_REPORT_BYTES).contains(&rejection.to_string().len()));
}

#[test]
fn large_owned_rules_cannot_make_the_check_endless() {
    let many = rules(&format!("{} pods", vec!["get"; 10_000].join(",")));
    assert_eq!(
        EscalationCheck::new(&many).confirm(&many),
        Err(Escalation::TooManyComparisons)
    );
}
