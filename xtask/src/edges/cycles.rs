//! Finds cycles between the top-level modules of a crate.
//!
//! A module uses another one if a path that starts at the crate's root leads into it, or to an
//! item that the root re-exports from it. Comments and tests don't count. The sources are read as
//! text, as rustfmt writes them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, io};

/// The text of each module, by its path in the crate. The root's path is empty.
type Sources = BTreeMap<Vec<String>, String>;
/// The modules that each module uses.
type Graph<'a> = BTreeMap<&'a str, BTreeSet<&'a str>>;

/// Returns a shortest cycle through each module below `src` that is on one, as in `a -> b -> a`.
///
/// # Errors
/// When a file can't be read.
pub fn find(src: &Path) -> io::Result<BTreeSet<String>> {
    let mut sources = Sources::new();
    // A package of integration tests has no `src`.
    if src.try_exists()? {
        read(src, &[], &mut sources)?;
    }
    let mut tests = Vec::new();
    for (parent, text) in &sources {
        let declarations = text.split("#[cfg(test)]\n").skip(1);
        let names =
            declarations.filter_map(|text| text.lines().next()?.split_once("mod ")?.1.strip_suffix(';'));
        tests.extend(names.map(|name| [&parent[..], &[name.to_owned()]].concat()));
    }
    sources.retain(|path, _| !tests.iter().any(|test| path.starts_with(test)));
    Ok(cycles(&sources))
}

fn read(directory: &Path, parent: &[String], sources: &mut Sources) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        let module = [parent, &[name.to_string()]].concat();
        if module == ["bin"] {
            continue;
        }
        if path.is_dir() {
            read(&path, &module, sources)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let is_root = module == ["lib"] || module == ["main"];
            let text = sources.entry(if is_root { Vec::new() } else { module });
            text.or_default().push_str(&code(&fs::read_to_string(&path)?));
        }
    }
    Ok(())
}

/// Removes the comments, and the tests at the end of a file.
fn code(text: &str) -> String {
    let lines = text.lines().take_while(|line| !line.ends_with("mod tests {"));
    let lines: Vec<&str> = lines
        .filter(|line| !line.trim_start().starts_with("//"))
        .collect();
    lines.join("\n")
}

fn cycles(sources: &Sources) -> BTreeSet<String> {
    let graph = graph(sources);
    let mut found = BTreeSet::new();
    for mut cycle in graph.keys().filter_map(|start| shortest_cycle(&graph, start)) {
        // Each module of a cycle finds it, so start them all at the same one.
        let first = (0..cycle.len()).min_by_key(|&at| cycle[at]).unwrap_or(0);
        cycle.rotate_left(first);
        found.insert(format!("{} -> {}", cycle.join(" -> "), cycle[0]));
    }
    found
}

fn graph(sources: &Sources) -> Graph<'_> {
    let modules = sources.keys().filter_map(|path| Some(path.first()?.as_str()));
    let mut owners: BTreeMap<&str, &str> = modules.map(|module| (module, module)).collect();
    let root = sources.get(&Vec::new()).map_or("", String::as_str);
    for statement in root.split(';').filter_map(|text| text.split_once("use ")) {
        let mut words = statement
            .1
            .split(|c| !is_in_word(c))
            .filter(|word| !word.is_empty());
        if let Some(&module) = words
            .find(|word| *word != "crate")
            .and_then(|word| owners.get(word))
        {
            words.for_each(|item| _ = owners.entry(item).or_insert(module));
        }
    }
    let mut graph = Graph::new();
    for (path, text) in sources {
        let Some(module) = path.first() else { continue };
        for root in ["crate::".to_owned(), "super::".repeat(path.len())] {
            let names = text.split(&root).skip(1).flat_map(first_segments);
            let used = names
                .filter_map(|name| owners.get(name))
                .filter(|used| *used != module);
            graph.entry(module).or_default().extend(used);
        }
    }
    graph
}

/// Returns the first segment of the path at the start of `text`, or of each path in a group such as
/// `{a::{b, c}, d}`.
fn first_segments(text: &str) -> Vec<&str> {
    fn word(text: &str) -> &str {
        text.split(|c| !is_in_word(c)).next().unwrap_or_default()
    }
    if !text.starts_with('{') {
        return vec![word(text)];
    }
    let mut segments = Vec::new();
    let mut depth = 0;
    for (at, c) in text.char_indices() {
        depth += i32::from(c == '{') - i32::from(c == '}');
        match (depth, c) {
            (0, _) => break,
            (1, '{' | ',') => segments.push(word(text[at + 1..].trim_start())),
            _ => {}
        }
    }
    segments
}

fn is_in_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

fn shortest_cycle<'a>(graph: &Graph<'a>, start: &'a str) -> Option<Vec<&'a str>> {
    let mut paths = std::collections::VecDeque::from([vec![start]]);
    let mut seen = BTreeSet::new();
    while let Some(path) = paths.pop_front() {
        for &next in graph.get(path.last()?).into_iter().flatten() {
            if next == start {
                return Some(path);
            }
            if seen.insert(next) {
                paths.push_back([&path[..], &[next]].concat());
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use std::fs;

    fn cycles(files: &[(&str, &str)]) -> Vec<String> {
        let src = tempfile::tempdir().unwrap();
        fs::create_dir(src.path().join("a")).unwrap();
        for (name, text) in files {
            fs::write(src.path().join(name), text).unwrap();
        }
        super::find(src.path()).unwrap().into_iter().collect()
    }

    #[test]
    fn a_cycle_is_found_through_groups_parents_and_reexports() {
        let files = [
            ("lib.rs", "mod a;\npub use c::{Item, Other};"),
            ("a/inner.rs", "use super::super::b::B;"),
            ("b.rs", "use crate::{d::{a, X}, Other};"),
            ("c.rs", "fn f() { super::a::g() }"),
            ("d.rs", ""),
        ];
        assert_eq!(cycles(&files), ["a -> b -> c -> a"]);
    }

    #[test]
    fn comments_tests_and_submodules_of_the_same_name_make_no_cycle() {
        let files = [
            ("b.rs", "use crate::a::A;"),
            (
                "a.rs",
                "/// [`crate::b`]\n#[cfg(test)]\nmod cases;\nmod tests {\n    use crate::b;\n}",
            ),
            ("a/inner.rs", "use super::b::B;"),
            ("a/cases.rs", "use crate::b;"),
        ];
        assert_eq!(cycles(&files), [""; 0]);
    }
}
