//! Quotes the failed tests from nextest's JUnit reports, so that the end of a log says why they failed.

use std::path::Path;
use std::time::SystemTime;

/// The failed tests share this many lines for their messages.
const LINES: usize = 20;
/// And this many for the last warnings in the logs of their clusters.
const WARNINGS: usize = 20;
const LINE_CHARS: usize = 400;

/// Describes the failures in the reports that were written after `began`. Each line starts with a line break.
pub fn since(root: &Path, began: SystemTime) -> String {
    let reports = ["default", "simulations"].map(|profile| {
        // Nextest uses this directory wherever cargo's target directory is.
        let file = root.join(format!("target/nextest/{profile}/junit.xml"));
        let written = file.metadata().ok()?.modified().ok()?;
        std::fs::read_to_string(file).ok().filter(|_| written >= began)
    });
    describe(&reports.into_iter().flatten().collect::<String>())
}

fn describe(reports: &str) -> String {
    let failed: Vec<&str> = reports
        .split("<testcase")
        .filter(|case| case.contains("<failure") || case.contains("<error"))
        .collect();
    let mut text = String::new();
    for case in &failed {
        let [program, name, kind] =
            [" classname=\"", " name=\"", " type=\""].map(|key| between(case, key, '"'));
        text += &format!("\n{program} {name}: {kind}");
        let output = between(case, "<system-err>", '<');
        // Later panics tend to follow from the first one.
        let start = output.find("panicked at").or_else(|| output.find("Error: "));
        let message = output[start.unwrap_or(0)..]
            .lines()
            .take_while(|line| !line.starts_with("stack backtrace:") && !line.starts_with("note: run with"));
        let is_warning = |line: &&str| line.contains("Z  WARN ") || line.contains("Z ERROR ");
        let mut warnings: Vec<_> = output.lines().filter(is_warning).collect();
        // Each machine's log is printed by itself. Its lines have the machine's name, and then the time.
        warnings.sort_by_key(|line| line.split_whitespace().nth(1));
        let last = warnings.split_off(warnings.len().saturating_sub(WARNINGS / failed.len()));
        for line in message.take(LINES / failed.len()).chain(last) {
            text += &format!("\n    {line:.LINE_CHARS$}");
        }
    }
    text
}

/// Returns the unescaped text after the first `start`, or nothing.
fn between(xml: &str, start: &str, end: char) -> String {
    let found = xml.split_once(start).and_then(|(_, rest)| rest.split(end).next());
    found
        .unwrap_or_default()
        .replace("&lt;", "<")
        .replace("&gt;", ">")
        .replace("&quot;", "\"")
        .replace("&apos;", "'")
        .replace("&amp;", "&")
}

#[cfg(test)]
mod tests {
    use super::*;

    const REPORT: &str = r#"<testsuite name="a::e2e" tests="3" errors="0" failures="2">
<testcase name="passes" classname="a::e2e" time="0.1"/>
<testcase name="panics" classname="a::e2e" time="0.1">
<failure type="test failure">a later panic</failure>
<system-err>noise
thread &apos;panics&apos; (7) panicked at a.rs:1:5:
&quot;1&quot; &lt; 2
stack backtrace:
   0: main
</system-err>
</testcase>
<testcase name="hangs" classname="a::e2e" time="600"><failure type="test timeout"/></testcase>
</testsuite>"#;

    #[test]
    fn the_failed_tests_of_this_run_are_named_with_their_panics() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("target/nextest/default");
        std::fs::create_dir_all(&directory).unwrap();
        std::fs::write(directory.join("junit.xml"), REPORT).unwrap();
        assert_eq!(
            since(root.path(), SystemTime::UNIX_EPOCH),
            "\na::e2e panics: test failure\n    panicked at a.rs:1:5:\n    \"1\" < 2\na::e2e hangs: test timeout"
        );
        let later = SystemTime::now() + std::time::Duration::from_secs(60);
        assert_eq!(since(root.path(), later), "");
    }

    #[test]
    fn the_warnings_of_a_cluster_follow_in_the_order_of_their_times() {
        let logs = "a: 10:02Z  WARN late\na: 10:03Z  INFO fine\nb: 10:01Z ERROR early\n</system-err>";
        let text = describe(&REPORT.replace("</system-err>", logs));
        assert!(
            text.contains("< 2\n    b: 10:01Z ERROR early\n    a: 10:02Z  WARN late\na::e2e hangs"),
            "{text}"
        );
    }

    #[test]
    fn long_messages_are_cut() {
        let text = describe(&REPORT.replace("&lt;", &("é".repeat(999) + "\n").repeat(99)));
        assert!(text.lines().count() < LINES);
        assert!(text.lines().all(|line| line.trim().chars().count() <= LINE_CHARS));
    }
}
