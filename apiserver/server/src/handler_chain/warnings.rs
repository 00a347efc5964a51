//! Adds `Warning` headers. Clients limit the size of response headers, so long warnings are truncated and the
//! last ones dropped if there are too many.
//!
//! Follows `pkg/endpoints/filters/warning.go` of `k8s.io/apiserver` 1.36.

use crate::http::Response;
use http::HeaderValue;
use http::header::WARNING;

/// Warnings are sent in full up to this total number of characters.
const MAX_TOTAL_CHARS: usize = 4 << 10;
/// Above that total, each warning is truncated to this number of characters.
const MAX_SHORTENED_CHARS: usize = 256;

/// Adds the warnings to the response, without duplicates.
pub(super) fn add_warnings(response: &mut Response, warnings: &[String]) {
    for text in sent(warnings) {
        let quoted = text.replace('\\', "\\\\").replace('"', "\\\"");
        if let Ok(value) = HeaderValue::from_bytes(format!("299 - \"{quoted}\"").as_bytes()) {
            response.headers_mut().append(WARNING, value);
        }
    }
}

fn sent(warnings: &[String]) -> Vec<String> {
    let mut texts: Vec<String> = Vec::new();
    for warning in warnings {
        let text: String = warning
            .chars()
            .filter(|character| !character.is_control())
            .collect();
        if !text.is_empty() && !texts.contains(&text) {
            texts.push(text);
        }
    }
    let length = |text: &String| text.chars().count();
    if texts.iter().map(length).sum::<usize>() <= MAX_TOTAL_CHARS {
        return texts;
    }
    let mut left = MAX_TOTAL_CHARS;
    let shortened = texts
        .into_iter()
        .map(|text| text.chars().take(MAX_SHORTENED_CHARS).collect());
    let fitting = shortened.take_while(|text| {
        let fits = left > 0;
        left = left.saturating_sub(length(text));
        fits
    });
    fitting.collect()
}

#[cfg(test)]
mod tests {
    use super::{add_warnings, sent};
    use crate::http::{Response, empty};
    use http::header::WARNING;

    #[test]
    fn each_warning_is_sent_once_in_any_language() {
        let warnings = ["Größe \"L\"", "Größe \"L\"", "two\nlines"].map(str::to_owned);
        let mut response = Response::new(empty());
        add_warnings(&mut response, &warnings);
        let values = response.headers().get_all(WARNING).iter();
        let texts: Vec<String> = values
            .map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned())
            .collect();
        assert_eq!(texts, [r#"299 - "Größe \"L\"""#, r#"299 - "twolines""#]);
    }

    #[test]
    fn many_warnings_are_shortened() {
        let warnings: Vec<String> = (0..1000).map(|number| format!("{number:0>400}")).collect();
        let few = &warnings[..10];
        assert_eq!(sent(few), few);
        let short = sent(&warnings);
        assert_eq!((short.len(), short[0].len()), (16, 256));
    }
}
