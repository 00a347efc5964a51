//! Rewrites the links of a proxied web page, so that a path such as `/a.css` points below the proxy's path.
//!
//! Only absolute paths change. Follows `apimachinery/pkg/util/proxy/transport.go` (Kubernetes 1.36).

/// Attributes whose values are links, by element.
const LINKS: &[(&str, &[&str])] = &[
    ("a", &["href"]),
    ("area", &["href"]),
    ("audio", &["src"]),
    ("base", &["href"]),
    ("body", &["background"]),
    ("button", &["formaction"]),
    ("embed", &["src"]),
    ("form", &["action"]),
    ("frame", &["src", "longdesc"]),
    ("html", &["manifest"]),
    ("iframe", &["src", "longdesc"]),
    ("img", &["src", "longdesc", "usemap"]),
    ("input", &["src", "formaction", "usemap"]),
    ("link", &["href"]),
    ("object", &["data", "codebase", "classid", "usemap"]),
    ("script", &["src"]),
    ("source", &["src"]),
    ("video", &["src", "poster"]),
];
/// Elements whose content is raw text, not markup.
const RAW: [&str; 2] = ["script", "style"];

/// The URL under which a page is proxied.
#[derive(Debug, Clone)]
pub(super) struct View {
    /// The proxy's path prefix, without a trailing slash.
    pub prefix: String,
    /// The hosts whose links are rewritten: the backend's address, and the host that the client requested.
    pub hosts: Vec<String>,
}

impl View {
    /// Rewrites a link so that it leads through the proxy.
    pub(super) fn link(&self, link: &str) -> String {
        let rest = match link.split_once("//") {
            Some(("" | "http:" | "https:", rest)) => {
                let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
                let (host, path) = rest.split_at(end);
                if !self.hosts.iter().any(|known| known == host) {
                    return link.to_owned();
                }
                if path.is_empty() { "/" } else { path }
            }
            _ if link.starts_with('/') => link,
            _ => return link.to_owned(),
        };
        let below = rest
            .strip_prefix(&self.prefix)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?', '#']));
        if below {
            rest.to_owned()
        } else {
            format!("{}{rest}", self.prefix)
        }
    }

    /// Rewrites the links of a page. All other bytes stay unchanged.
    pub(super) fn page(&self, html: &str) -> String {
        let mut out = String::with_capacity(html.len() + html.len() / 8);
        let mut rest = html;
        while let Some(at) = rest.find('<') {
            out.push_str(&rest[..at]);
            rest = &rest[at..];
            if rest.starts_with("<!--") {
                let end = rest.find("-->").map_or(rest.len(), |end| end + 3);
                out.push_str(&rest[..end]);
                rest = &rest[end..];
                continue;
            }
            if !rest[1..]
                .starts_with(|next: char| next.is_ascii_alphabetic() || matches!(next, '/' | '!' | '?'))
            {
                // This `<` doesn't start a tag, as in "1 < 2".
                out.push('<');
                rest = &rest[1..];
                continue;
            }
            let end = tag_end(rest);
            let tag = &rest[..end];
            rest = &rest[end..];
            let name: String = tag[1..]
                .chars()
                .take_while(char::is_ascii_alphanumeric)
                .collect::<String>()
                .to_ascii_lowercase();
            match LINKS.iter().find(|(element, _)| *element == name) {
                Some((_, attributes)) => self.tag(tag, name.len() + 1, attributes, &mut out),
                None => out.push_str(tag),
            }
            if RAW.contains(&name.as_str()) && !tag.ends_with("/>") {
                let end = end_of_raw(rest, &name);
                out.push_str(&rest[..end]);
                rest = &rest[end..];
            }
        }
        out.push_str(rest);
        out
    }

    /// Writes a start tag with its links rewritten. Its attributes begin at the offset `from`.
    fn tag(&self, tag: &str, from: usize, attributes: &[&str], out: &mut String) {
        let mut written = 0;
        let bytes = tag.as_bytes();
        let mut at = from;
        while at < bytes.len() {
            let start = at;
            while at < bytes.len()
                && !matches!(bytes[at], b'=' | b'>' | b'/')
                && !bytes[at].is_ascii_whitespace()
            {
                at += 1;
            }
            let name = tag[start..at].to_ascii_lowercase();
            at = skip_space(bytes, at);
            if bytes.get(at) != Some(&b'=') {
                at += usize::from(at == start);
                continue;
            }
            at = skip_space(bytes, at + 1);
            let quote = bytes.get(at).copied().filter(|byte| matches!(byte, b'"' | b'\''));
            let value = at + usize::from(quote.is_some());
            let end = match quote {
                Some(quote) => bytes[value..].iter().position(|byte| *byte == quote),
                None => bytes[value..]
                    .iter()
                    .position(|byte| byte.is_ascii_whitespace() || *byte == b'>'),
            };
            let end = value + end.unwrap_or(bytes.len() - value);
            if attributes.contains(&name.as_str()) {
                out.push_str(&tag[written..value]);
                out.push_str(&self.link(&tag[value..end]));
                written = end;
            }
            at = end + usize::from(quote.is_some());
        }
        out.push_str(&tag[written..]);
    }
}

fn skip_space(bytes: &[u8], mut at: usize) -> usize {
    while bytes.get(at).is_some_and(u8::is_ascii_whitespace) {
        at += 1;
    }
    at
}

/// Returns the length of the tag at the start of `html`. A `>` in quotes doesn't end the tag.
fn tag_end(html: &str) -> usize {
    let mut quote = None;
    for (at, byte) in html.bytes().enumerate() {
        match (quote, byte) {
            (None, b'>') => return at + 1,
            (None, b'"' | b'\'') => quote = Some(byte),
            (Some(open), byte) if open == byte => quote = None,
            _ => {}
        }
    }
    html.len()
}

/// Returns the offset of the end tag of a raw text element.
fn end_of_raw(html: &str, name: &str) -> usize {
    let wanted = format!("</{name}");
    let html = html.as_bytes();
    let wanted = wanted.as_bytes();
    html.windows(wanted.len())
        .position(|found| found.eq_ignore_ascii_case(wanted))
        .unwrap_or(html.len())
}

#[cfg(test)]
mod tests {
    use super::View;

    fn view() -> View {
        View {
            prefix: "/api/v1/namespaces/n/services/s/proxy".to_owned(),
            hosts: vec!["10.0.0.5:80".to_owned(), "localhost:8001".to_owned()],
        }
    }

    #[test]
    fn absolute_paths_of_the_same_server_are_below_the_proxy() {
        let prefix = view().prefix;
        for (link, wanted) in [
            ("/a.css?v=1", format!("{prefix}/a.css?v=1")),
            ("/", format!("{prefix}/")),
            ("http://10.0.0.5:80/x/", format!("{prefix}/x/")),
            ("//localhost:8001", format!("{prefix}/")),
            (&format!("{prefix}/x"), format!("{prefix}/x")),
            ("a.css", "a.css".to_owned()),
            ("https://example.com/a", "https://example.com/a".to_owned()),
            ("data:text/plain,//x", "data:text/plain,//x".to_owned()),
        ] {
            assert_eq!(view().link(link), wanted, "{link}");
        }
    }

    #[test]
    fn a_page_keeps_all_but_its_links() {
        let prefix = view().prefix;
        let page = "<!DOCTYPE html><!-- <a href=\"/no\"> --><LINK rel=x HREF='/a.css'><script src=/b.js>if (1<2) \
                    f('<a href=\"/no\">')</script><img alt=\"a > b\" src=\"/ü.png\" data-src=\"/no\"/><p title=/no>1 < 2 \
                    <a href=/c>c</a><a disabled href = \"/d\"";
        let wanted = format!(
            "<!DOCTYPE html><!-- <a href=\"/no\"> --><LINK rel=x HREF='{prefix}/a.css'><script src={prefix}/b.js>if (1<2) \
             f('<a href=\"/no\">')</script><img alt=\"a > b\" src=\"{prefix}/ü.png\" data-src=\"/no\"/><p title=/no>1 < 2 \
             <a href={prefix}/c>c</a><a disabled href = \"{prefix}/d\""
        );
        assert_eq!(view().page(page), wanted);
    }
}
