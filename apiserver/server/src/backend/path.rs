//! The path and the query of a proxied request.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

/// The bytes that Go's `net/url` escapes in a segment of a path.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~')
    .remove(b'$')
    .remove(b'&')
    .remove(b'+')
    .remove(b',')
    .remove(b':')
    .remove(b';')
    .remove(b'=')
    .remove(b'@');

/// Returns the path that the backend gets for the path after `proxy`. It is decoded, cleaned and encoded
/// again, as upstream does. The Python client relies on this, because it sends every slash as `%2F`.
pub(crate) fn backend_path(requested: &str) -> String {
    let decoded: Vec<u8> = percent_decode_str(requested).collect();
    let mut segments = Vec::new();
    for segment in decoded.split(|byte| *byte == b'/') {
        match segment {
            b"" | b"." => {}
            b".." => drop(segments.pop()),
            name => segments.push(percent_encode(name, ESCAPED).to_string()),
        }
    }
    let keeps_slash = !segments.is_empty() && decoded.ends_with(b"/");
    format!("/{}{}", segments.join("/"), if keeps_slash { "/" } else { "" })
}

/// Encodes a value as Go's `url.QueryEscape` does. A URL ends at 64 KiB, so a command that kubectl could send
/// must not grow on its way to the node.
pub(crate) fn query_escape(value: &str) -> String {
    const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'_')
        .remove(b'.')
        .remove(b'~')
        .remove(b' ');
    percent_encode(value.as_bytes(), IN_QUERY)
        .to_string()
        .replace(' ', "+")
}

#[cfg(test)]
mod tests {
    use super::backend_path;

    #[test]
    fn the_backend_gets_a_clean_path_with_plain_slashes() {
        for (requested, expected) in [
            ("", "/"),
            ("/", "/"),
            ("/stats%2Fsummary", "/stats/summary"),
            ("/%2Fmetrics", "/metrics"),
            ("/a%2fb%2F", "/a/b/"),
            ("/a//b/./c/../d/", "/a/b/d/"),
            ("/%2E%2E/a", "/a"),
            ("/a%20b%3F%23%252F%ff", "/a%20b%3F%23%252F%FF"),
            ("/%41%3A%40~", "/A:@~"),
        ] {
            assert_eq!(backend_path(requested), expected, "{requested}");
        }
    }
}
