//! Divides RocksDB's source files into the parts of a unity build, by the table in `levels.txt`.

use anyhow::{bail, ensure};

pub const LEVELS: &str = include_str!("levels.txt");
/// Smaller parts can use more cores and need less memory. Larger parts parse the headers, and instantiate their
/// templates, less often.
const FILES_IN_A_PART: usize = 128;
/// The optimisation levels, highest first. The last one is the default.
const FLAGS: [&str; 3] = ["-O2", "-O1", "-Og"];

/// Source files that one compiler process compiles together.
#[derive(Debug, PartialEq, Eq)]
pub struct Part<'a> {
    pub optimisation: &'static str,
    pub files: Vec<&'a str>,
}

struct Rule<'a> {
    prefix: &'a str,
    /// `None` leaves the files out.
    optimisation: Option<&'static str>,
}

/// Returns the parts, the most optimised first.
///
/// # Errors
/// When `levels` has an unknown level, or a prefix that matches none of the `files`.
pub fn divide<'a>(files: &[&'a str], levels: &str) -> anyhow::Result<Vec<Part<'a>>> {
    let rules = parse(levels)?;
    for Rule { prefix, .. } in &rules {
        ensure!(
            files.iter().any(|file| file.starts_with(prefix)),
            "levels.txt names {prefix}, which this version of RocksDB doesn't have"
        );
    }
    let level_of = |file: &str| {
        rules
            .iter()
            .filter(|rule| file.starts_with(rule.prefix))
            .max_by_key(|rule| rule.prefix.len())
            .map_or(FLAGS.last().copied(), |rule| rule.optimisation)
    };
    let mut parts = Vec::new();
    for optimisation in FLAGS {
        let mut files = files.to_vec();
        files.retain(|file| level_of(file) == Some(optimisation));
        parts.extend(files.chunks(FILES_IN_A_PART).map(|files| Part {
            optimisation,
            files: files.to_vec(),
        }));
    }
    Ok(parts)
}

fn parse(levels: &str) -> anyhow::Result<Vec<Rule<'_>>> {
    let mut rules = Vec::new();
    for (level, prefixes) in levels.lines().filter_map(|line| line.split_once(' ')) {
        let optimisation = match FLAGS.into_iter().find(|flag| *flag == level) {
            Some(flag) => Some(flag),
            None if level == "skip" => None,
            None if level == "#" => continue,
            None => bail!("levels.txt has the unknown level {level}"),
        };
        rules.extend(
            prefixes
                .split_whitespace()
                .map(|prefix| Rule { prefix, optimisation }),
        );
    }
    Ok(rules)
}

#[cfg(test)]
mod tests {
    use super::{Part, divide};

    const FILES: [&str; 3] = ["db/a.cc", "util/b.cc", "util/c.cc"];

    #[test]
    fn the_longest_prefix_decides_and_optimised_parts_come_first() {
        let part = |optimisation, file| Part {
            optimisation,
            files: vec![file],
        };
        assert_eq!(
            divide(&FILES, "# why\n-O2 util/c\n\nskip util/\n").expect("valid"),
            [part("-O2", "util/c.cc"), part("-Og", "db/a.cc")]
        );
    }

    #[test]
    fn a_renamed_file_does_not_silently_lose_its_level() {
        let error = divide(&FILES, "-O2 db/a db/gone").expect_err("stale");
        assert!(error.to_string().contains("db/gone"), "{error}");
    }
}
