//! Checks that the tests that `docs/advisories.md` names exist.

use std::path::Path;

/// Whether a function of this name follows a test attribute.
fn has_test(source: &str, name: &str) -> bool {
    let before = source
        .split_once(&format!("fn {name}()"))
        .map(|(before, _)| before);
    let attribute = before.and_then(|before| before.rsplit('\n').nth(1));
    attribute.is_some_and(|line| line.contains("#[test") || line.contains("#[tokio::test"))
}

#[test]
fn every_guard_links_to_a_test_that_exists() {
    let docs = Path::new(&std::env::var_os("CARGO_MANIFEST_DIR").unwrap()).join("../docs");
    let page = std::fs::read_to_string(docs.join("advisories.md")).unwrap();
    let rows: Vec<_> = page
        .lines()
        .filter(|line| line.starts_with("| CVE-") || line.starts_with("| GHSA-"))
        .collect();
    assert!(!rows.is_empty());
    let mut missing = Vec::new();
    for row in rows {
        assert!(row.contains("[`"), "no test is named: {row}");
        for link in row.split("[`").skip(1) {
            let (name, rest) = link.split_once("`](").unwrap();
            let (file, _) = rest.split_once(')').unwrap();
            if !std::fs::read_to_string(docs.join(file)).is_ok_and(|source| has_test(&source, name)) {
                missing.push((name, file));
            }
        }
    }
    assert!(missing.is_empty(), "{missing:#?}");
}
