//! Divides RocksDB's source files into the parts of a unity build, by the table in `levels.txt`.

use anyhow::{bail, ensure};

pub const LEVELS: &str = include_str!("levels.txt");
/// The optimisation levels, highest first. The last one is the default.
const FLAGS: [&str; 3] = ["-O2", "-O1", "-Og"];
/// GCC can't compile this checksum at the lowest level, because it must inline calls through pointers.
const NEEDS_INLINING: &str = "util/xxhash";

/// The build of Trireme that a library is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Build {
    /// All files get the lowest level, which saves a third of the time.
    Quick,
    Optimised,
}

impl Build {
    pub fn new(is_release: bool) -> Self {
        if is_release { Self::Optimised } else { Self::Quick }
    }
}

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

/// Returns the parts, the most optimised first. Each has at most `size` files.
///
/// # Errors
/// When `levels` has an unknown level, or a prefix that matches none of the `files`.
pub fn divide<'a>(
    files: &[&'a str],
    levels: &str,
    build: Build,
    size: usize,
) -> anyhow::Result<Vec<Part<'a>>> {
    let rules = parse(levels)?;
    for Rule { prefix, .. } in &rules {
        ensure!(
            files.iter().any(|file| file.starts_with(prefix)),
            "levels.txt names {prefix}, which this version of RocksDB doesn't have"
        );
    }
    let lowest = FLAGS.last().copied();
    let level_of = |file: &str| {
        let level = rules
            .iter()
            .filter(|rule| file.starts_with(rule.prefix))
            .max_by_key(|rule| rule.prefix.len())
            .map_or(lowest, |rule| rule.optimisation);
        match build {
            Build::Quick if !file.starts_with(NEEDS_INLINING) => level.and(lowest),
            Build::Quick | Build::Optimised => level,
        }
    };
    let mut parts = Vec::new();
    for optimisation in FLAGS {
        let mut files = files.to_vec();
        files.retain(|file| level_of(file) == Some(optimisation));
        parts.extend(files.chunks(size).map(|files| Part {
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
    use super::{Build, Part, divide};

    const FILES: [&str; 3] = ["db/a.cc", "util/b.cc", "util/c.cc"];

    #[test]
    fn the_longest_prefix_decides_and_optimised_parts_come_first() {
        let part = |optimisation, file| Part {
            optimisation,
            files: vec![file],
        };
        assert_eq!(
            divide(&FILES, "# why\n-O2 util/c\n\nskip util/\n", Build::Optimised, 2).expect("valid"),
            [part("-O2", "util/c.cc"), part("-Og", "db/a.cc")]
        );
    }

    #[test]
    fn a_quick_build_has_the_same_files_at_the_lowest_level() {
        let parts = divide(&FILES, "-O2 util/c\nskip util/", Build::Quick, 2).expect("valid");
        let files = vec!["db/a.cc", "util/c.cc"];
        assert_eq!(
            parts,
            [Part {
                optimisation: "-Og",
                files
            }]
        );
    }

    #[test]
    fn a_renamed_file_does_not_silently_lose_its_level() {
        let error = divide(&FILES, "-O2 db/a db/gone", Build::Quick, 2).expect_err("stale");
        assert!(error.to_string().contains("db/gone"), "{error}");
    }
}
