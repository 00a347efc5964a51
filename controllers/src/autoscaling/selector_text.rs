//! Parses label selectors such as `app=web,tier in (a,b),!old`. Source: apimachinery `labels.Parse` (1.36).

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};

/// # Errors
/// Returns a message that quotes the requirement that can't be parsed.
pub fn parse(text: &str) -> Result<LabelSelector, String> {
    let mut rules = Vec::new();
    for part in parts(text) {
        rules.push(rule(part.trim()).ok_or_else(|| format!("unable to parse requirement: {part:?}"))?);
    }
    Ok(LabelSelector {
        match_labels: None,
        match_expressions: Some(rules),
    })
}

/// Splits at commas outside of parentheses.
fn parts(text: &str) -> Vec<&str> {
    let (mut all, mut depth, mut start) = (Vec::new(), 0, 0);
    for (at, c) in text.char_indices() {
        match c {
            '(' => depth += 1,
            ')' => depth -= 1,
            ',' if depth == 0 => {
                all.push(&text[start..at]);
                start = at + 1;
            }
            _ => {}
        }
    }
    if start < text.len() {
        all.push(&text[start..]);
    }
    all
}

fn rule(text: &str) -> Option<LabelSelectorRequirement> {
    let rule = |key: &str, operator: &str, values: Option<Vec<String>>| {
        let key = key.trim();
        let plain = !key.is_empty() && !key.contains([' ', '(', ')', '=', '!']);
        plain.then(|| LabelSelectorRequirement {
            key: key.to_owned(),
            operator: operator.to_owned(),
            values,
        })
    };
    let one = |value: &str| Some(vec![value.trim().to_owned()]);
    if let Some(key) = text.strip_prefix('!') {
        return rule(key, "DoesNotExist", None);
    }
    if let Some((key, value)) = text.split_once("!=") {
        return rule(key, "NotIn", one(value));
    }
    if let Some((key, value)) = text.split_once("==").or_else(|| text.split_once('=')) {
        return rule(key, "In", one(value));
    }
    let Some((head, list)) = text.split_once('(') else {
        return rule(text, "Exists", None);
    };
    let values = list
        .strip_suffix(')')?
        .split(',')
        .map(|value| value.trim().to_owned());
    let (key, word) = head.trim().rsplit_once(char::is_whitespace)?;
    let operator = match word {
        "in" => "In",
        "notin" => "NotIn",
        _ => return None,
    };
    rule(key, operator, Some(values.collect()))
}

#[cfg(test)]
mod tests {
    use super::parse;
    use kube::core::Selector;

    #[test]
    fn selectors_are_read_as_they_are_written() {
        for (text, same) in [
            ("app=web", "app in (web)"),
            ("app==web, tier!=db", "app in (web),tier notin (db)"),
            ("a in (x, y),!b,c", "a in (x,y),!b,c"),
            ("a notin (x)", "a notin (x)"),
        ] {
            let selector = Selector::try_from(parse(text).expect(text)).expect(text);
            assert_eq!(selector.to_string().replace(", ", ","), same);
        }
        for bad in ["a in x", "a near (b)", "=b", "a b"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }
}
