//! Where a bucket is.

use anyhow::{Context as _, ensure};
use http::Uri;
use std::net::Ipv4Addr;
use trireme_formats::backup_policy::S3;

/// A checked place in a bucket.
pub struct Address {
    pub(super) name: String,
    pub(super) region: String,
    /// It is empty or ends in a slash.
    pub(super) prefix: String,
    /// The bucket's URL.
    pub(super) base: String,
    /// Its URL in the virtual-host style, for a server that refuses the path style.
    pub(super) alternative: Option<String>,
    pub(super) is_amazon: bool,
}

impl Address {
    pub fn parse(s3: &S3) -> anyhow::Result<Self> {
        let path = s3
            .url
            .strip_prefix("s3://")
            .map(|path| path.trim_end_matches('/'));
        let path = path.filter(|path| path.split('/').all(is_plain));
        let path =
            path.context("a bucket is named as s3://BUCKET/PREFIX, with letters, digits, `-`, `_` and `.`")?;
        let (name, prefix) = match path.split_once('/') {
            Some((name, prefix)) => (name, format!("{prefix}/")),
            None => (path, String::new()),
        };
        let region = s3.region.as_deref().unwrap_or("us-east-1");
        ensure!(
            is_plain(region),
            "the bucket's region isn't a name such as us-east-1"
        );
        let amazon = format!("https://s3.{region}.amazonaws.com");
        let endpoint = s3.endpoint.as_deref().unwrap_or(&amazon).trim_end_matches('/');
        let host = parse_host(endpoint)
            .context("the bucket's endpoint isn't a URL such as https://s3.example.com")?;
        let in_path = format!("{endpoint}/{name}");
        let in_host = endpoint.replacen("://", &format!("://{name}."), 1);
        let is_ip = host.starts_with('[') || host.parse::<Ipv4Addr>().is_ok();
        let (base, alternative) = match s3.endpoint {
            // Certificates don't cover names with dots.
            _ if is_ip || name.contains('.') => (in_path, None),
            Some(_) => (in_path, Some(in_host)),
            None => (in_host, None),
        };
        Ok(Self {
            name: name.to_owned(),
            region: region.to_owned(),
            prefix,
            base,
            alternative,
            is_amazon: host.trim_end_matches(".cn").ends_with(".amazonaws.com"),
        })
    }
}

fn is_plain(part: &str) -> bool {
    !matches!(part, "" | "." | "..")
        && part
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

fn parse_host(endpoint: &str) -> Option<String> {
    let uri: Uri = endpoint.parse().ok()?;
    let host = uri.host().filter(|host| !host.is_empty())?;
    let is_valid = matches!(uri.scheme_str()?, "http" | "https")
        && !endpoint.contains(['@', '?', '#'])
        && (uri.port().is_some() || uri.authority()?.as_str() == host);
    is_valid.then(|| host.to_owned())
}

#[cfg(test)]
mod tests {
    use super::{Address, S3};

    #[test]
    fn a_place_is_checked_and_amazon_is_the_default() {
        let base = |url: &str, endpoint: Option<&str>| {
            let s3 = S3 {
                url: url.to_owned(),
                endpoint: endpoint.map(str::to_owned),
                ..S3::default()
            };
            let address = Address::parse(&s3).ok()?;
            Some(format!("{}/{}", address.base, address.prefix))
        };
        for (url, endpoint, expected) in [
            ("s3://b/p/", None, Some("https://b.s3.us-east-1.amazonaws.com/p/")),
            ("s3://b.c", None, Some("https://s3.us-east-1.amazonaws.com/b.c/")),
            (
                "s3://b/p/q",
                Some("http://host:9000"),
                Some("http://host:9000/b/p/q/"),
            ),
            ("b", None, None),
            ("s3://b", Some("http://host:port"), None),
            ("s3://b/../p", None, None),
            ("s3://b", Some("ftp://host"), None),
            ("s3://b", Some("https://user:secret@host"), None),
        ] {
            assert_eq!(base(url, endpoint).as_deref(), expected, "{url}");
        }
    }
}
