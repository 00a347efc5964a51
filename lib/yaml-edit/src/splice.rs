//! Writes a changed YAML map, keeping the original lines and comments of all unchanged keys and list items.
//!
//! The edit is purely line-based. The caller parses the result, and discards it unless it has the
//! intended meaning.

use serde_json::{Map, Value};

type Mapping = Map<String, Value>;

/// The lines of one key or list item.
struct Block<'a> {
    lines: Vec<&'a str>,
    /// The comments and blank lines that follow the block.
    after: Vec<&'a str>,
}

/// Rewrites `text`, which parses to `before`, so that it should parse to `after`.
/// Returns `None` for an unsupported layout.
pub fn splice(text: &str, before: &Mapping, after: &Mapping) -> Option<String> {
    let lines: Vec<&str> = text.trim_start_matches('\u{feff}').lines().collect();
    let (mut out, blocks) = split(&lines, |line| key_of(line).is_some());
    for block in &blocks {
        let key = key_of(block.lines[0])?;
        match (before.get(key), after.get(key)) {
            (old, new) if old == new => push(&mut out, &block.lines),
            (_, None) => {}
            (old, Some(new)) => {
                let replaced = || Some(with_comment(entry(key, new)?, block.lines[0]));
                out += &list(&block.lines, old, new).or_else(replaced)?;
            }
        }
        push(&mut out, &block.after);
    }
    for (key, value) in after.iter().filter(|(key, _)| !before.contains_key(*key)) {
        out += &entry(key, value)?;
    }
    Some(if text.contains("\r\n") {
        out.replace('\n', "\r\n")
    } else {
        out
    })
}

/// Rewrites the lines of a key whose value is a block-style list, keeping the unchanged items.
fn list(lines: &[&str], before: Option<&Value>, after: &Value) -> Option<String> {
    let before = before?.as_array()?;
    let after = after.as_array().filter(|items| !items.is_empty())?;
    let first = lines[1..].iter().find(|line| !is_remark(line))?;
    let indent = &first[..first.len() - first.trim_start().len()];
    let (mut out, items) = split(lines, |line| {
        line.strip_prefix(indent)
            .is_some_and(|rest| rest.starts_with('-'))
    });
    if items.len() != before.len() {
        return None;
    }
    let new = |value: &Value| {
        let text = yaml::to_string(&[value]).ok()?;
        Some(
            text.lines()
                .map(|line| format!("{indent}{line}\n"))
                .collect::<String>(),
        )
    };
    let mut wanted = after.iter().peekable();
    for (item, old) in items.iter().zip(before) {
        while let Some(value) = wanted.next_if(|value| !before.contains(value) && !after.contains(old)) {
            out += &new(value)?;
        }
        if wanted.next_if(|value| *value == old).is_some() {
            push(&mut out, &item.lines);
        }
        push(&mut out, &item.after);
    }
    for value in wanted {
        out += &new(value)?;
    }
    Some(out)
}

/// Splits lines into the text before the first block, and the blocks.
fn split<'a>(lines: &[&'a str], starts_block: impl Fn(&str) -> bool) -> (String, Vec<Block<'a>>) {
    let mut head = String::new();
    let mut blocks = Vec::<Block<'a>>::new();
    for &line in lines {
        match blocks.last_mut() {
            _ if starts_block(line) => blocks.push(Block {
                lines: vec![line],
                after: Vec::new(),
            }),
            None => push(&mut head, &[line]),
            Some(block) if is_remark(line) => block.after.push(line),
            Some(block) => {
                block.lines.append(&mut block.after);
                block.lines.push(line);
            }
        }
    }
    (head, blocks)
}

/// Appends the comment at the end of the line `old` to the first line of `entry`.
fn with_comment(entry: String, old: &str) -> String {
    let value = old.split_once(':').map_or("", |(_, value)| value);
    // A `#` between quotes doesn't start a comment.
    let rest = match value.trim_start().split_at_checked(1) {
        Some((quote @ ("\"" | "'"), rest)) => rest.split_once(quote).map_or("", |(_, rest)| rest),
        _ => value,
    };
    match rest.find(" #") {
        Some(at) => entry.replacen('\n', &format!("{}\n", &rest[rest[..at].trim_end().len()..]), 1),
        None => entry,
    }
}

fn key_of(line: &str) -> Option<&str> {
    let (key, _) = line.split_once(':')?;
    let key = key.trim_end().trim_matches(['"', '\'']);
    key.starts_with(|c: char| c.is_alphanumeric()).then_some(key)
}

fn is_remark(line: &str) -> bool {
    line.trim().is_empty() || line.trim_start().starts_with('#')
}

fn entry(key: &str, value: &Value) -> Option<String> {
    yaml::to_string(&[(key.to_owned(), value.clone())].into_iter().collect::<Mapping>()).ok()
}

fn push(out: &mut String, lines: &[&str]) {
    out.extend(lines.iter().flat_map(|line| [*line, "\n"]));
}

#[cfg(test)]
mod tests {
    use crate::edit;

    #[test]
    fn a_changed_key_keeps_its_comment() {
        for (before, after) in [
            ("context: old  # mine\n", "context: new  # mine\n"),
            ("context: \"a # b\" # mine\n", "context: new # mine\n"),
            ("context: 'a # b'\n", "context: new\n"),
        ] {
            let edited = edit(before, &|_| false, |map| {
                map.insert("context".to_owned(), "new".into());
                Ok(())
            });
            assert_eq!(edited.expect("edited"), after);
        }
    }
}
