//! `cargo xtask tables`: generates the marked parts of the README and the manual from the files
//! in `docs/results`.
//!
//! A part is a comment with a template, the generated text, and a closing comment.
//! Templates have these placeholders:
//!
//! | placeholder | text |
//! |---|---|
//! | `{NAME}` | the versions, date and machine of `docs/results/NAME.json` |
//! | `{NAME:PARAMETER}` | a parameter of that run |
//! | `{NAME:peer}` | the name and version of its second side |
//! | `{NAME/ROW/FIGURE}` | the median of each side |
//! | `{NAME/ROW/FIGURE/ratio}` | the median and the range of the ratios between the sides |
//! | `{NAME/*}` | the name of a row. The line is repeated for every row, and `*` stands for it |

use anyhow::Context as _;
use results::Results;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const TEMPLATE: &str = "<!-- generated from\n";
const TEXT: &str = "\n-->\n";
const END: &str = "<!-- end -->";

/// Results by the name of their file.
type Files = BTreeMap<String, Results>;

/// Rewrites the pages that differ from the results.
///
/// # Errors
/// When a file is invalid, or a template names a figure that its results lack.
pub fn run(root: &Path) -> anyhow::Result<()> {
    for (page, text) in stale_pages(root)? {
        std::fs::write(&page, text).with_context(|| format!("failed to write {}", page.display()))?;
        println!("wrote {}", page.display());
    }
    Ok(())
}

/// Returns the pages that differ from the results, with their new text.
fn stale_pages(root: &Path) -> anyhow::Result<BTreeMap<PathBuf, String>> {
    let mut files = Files::new();
    for path in list(&root.join("docs/results"), "json")? {
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        files.insert(name.into_owned(), Results::read(&path)?);
    }
    let mut stale = BTreeMap::new();
    for page in [list(root, "md")?, list(&root.join("docs"), "md")?].concat() {
        let old = std::fs::read_to_string(&page)?;
        let new = generate(&old, &files).with_context(|| format!("failed to generate {}", page.display()))?;
        if new != old {
            stale.insert(page, new);
        }
    }
    Ok(stale)
}

fn list(directory: &Path, extension: &str) -> std::io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    if directory.try_exists()? {
        for entry in std::fs::read_dir(directory)? {
            paths.push(entry?.path());
        }
    }
    paths.retain(|path| path.extension().is_some_and(|found| found == extension));
    Ok(paths)
}

fn generate(page: &str, files: &Files) -> anyhow::Result<String> {
    let mut parts = page.split(TEMPLATE);
    let mut new = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (template, rest) = part.split_once(TEXT).context("a template doesn't end")?;
        let (_, rest) = rest
            .split_once(END)
            .with_context(|| format!("`{END}` is missing"))?;
        new.extend([TEMPLATE, template, TEXT, &expand(template, files)?, END, rest]);
    }
    Ok(new)
}

fn expand(template: &str, files: &Files) -> anyhow::Result<String> {
    if let Some(name) = placeholders(template)
        .map(file_of)
        .find(|name| !files.contains_key(*name))
    {
        return Ok(format!("No run is recorded in `{name}.json`.\n"));
    }
    let mut text = String::new();
    for line in template.lines() {
        let repeated = placeholders(line).find(|placeholder| placeholder.ends_with("/*"));
        for row in repeated.map_or(vec!["*"], |placeholder| files[file_of(placeholder)].rows()) {
            let mut filled = line.to_owned();
            for placeholder in placeholders(line) {
                let value = value(placeholder, row, &files[file_of(placeholder)])
                    .with_context(|| format!("the results have no `{}`", placeholder.replace('*', row)))?;
                filled = filled.replace(&format!("{{{placeholder}}}"), &value);
            }
            text.extend([&filled, "\n"]);
        }
    }
    Ok(text)
}

fn placeholders(text: &str) -> impl Iterator<Item = &str> {
    text.split('{')
        .skip(1)
        .filter_map(|rest| Some(rest.split_once('}')?.0))
}

fn file_of(placeholder: &str) -> &str {
    placeholder.split(['/', ':']).next().unwrap_or_default()
}

fn value(placeholder: &str, current_row: &str, results: &Results) -> Option<String> {
    let words = placeholder
        .split('/')
        .map(|word| if word == "*" { current_row } else { word });
    match words.into_iter().collect::<Vec<_>>()[..] {
        [name] => match name.split_once(':') {
            Some((_, "peer")) => results.sides.get(1).map(ToString::to_string),
            Some((_, parameter)) => results.parameters.get(parameter).map(ToString::to_string),
            None => Some(results.origin()),
        },
        [_, row] => Some(row.to_owned()),
        [_, row, figure] => results.medians(row, figure),
        [_, row, figure, "ratio"] => results.ratio(row, figure),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn files() -> Files {
        let rounds = [
            ("put", 0, 9000.0),
            ("put", 1, 1000.0),
            ("put", 1, 500.0),
            ("put", 0, 1000.0),
            ("put", 0, 1200.0),
            ("put", 1, 800.0),
            ("get", 0, 1_234_566.0),
            ("get", 1, 0.5),
            ("get", 0, 1_234_568.0),
            ("get", 1, 1.0),
        ];
        let rounds =
            rounds.map(|(row, side, rate)| json!({"row": row, "side": side, "figures": {"rate": rate}}));
        let results = json!({
            "date": "2026-01-02", "machine": {"cpu": "Z80", "cores": 2, "memory_gib": 4, "kernel": "6.1"},
            "sides": [{"name": "Trireme", "version": "1+abc"}, {"name": "etcd", "version": "3"}],
            "parameters": {"members": 5}, "rounds": rounds,
        });
        [("s".to_owned(), serde_json::from_value(results).unwrap())].into()
    }

    #[test]
    fn the_pages_show_the_recorded_results() {
        let root = Path::new(&std::env::var_os("CARGO_MANIFEST_DIR").unwrap()).join("..");
        let stale: Vec<_> = stale_pages(&root).unwrap().into_keys().collect();
        assert!(stale.is_empty(), "run `cargo xtask tables` for {stale:?}");
    }

    #[test]
    fn templates_are_filled_with_medians() {
        for (template, text) in [
            ("{s/*}: {s/*/rate}", "put: 1,200 : 800\nget: 1,234,567 : 0.75\n"),
            ("{s/put/rate/ratio}", "2.00 (1.50 to 9.00)\n"),
            ("{s:members} of {s:peer}", "5 of etcd 3\n"),
            (
                "{s}",
                "Trireme 1+abc : etcd 3, measured on 2026-01-02 with 2 cores (Z80) and 4 GiB.\n",
            ),
            ("{s} {t/put/rate}", "No run is recorded in `t.json`.\n"),
        ] {
            let page = |text: &str| format!("{{a}}\n{TEMPLATE}{template}{TEXT}{text}{END}\nb\n").repeat(2);
            assert_eq!(generate(&page("9,000\n"), &files()).unwrap(), page(text));
        }
    }

    #[test]
    fn an_unknown_figure_or_an_open_part_is_an_error() {
        for page in [
            format!("{TEMPLATE}{{s/put/cpu}}{TEXT}{END}"),
            format!("{TEMPLATE}{{s/list/rate}}{TEXT}{END}"),
            format!("{TEMPLATE}{{s}}{TEXT}prose\n{TEMPLATE}{{s}}{TEXT}{END}"),
        ] {
            assert!(generate(&page, &files()).is_err(), "{page}");
        }
    }
}
