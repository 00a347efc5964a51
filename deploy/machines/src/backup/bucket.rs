//! An S3 client for the objects below one prefix. Errors never contain a signed URL.

use anyhow::{Context as _, anyhow, bail, ensure};
use bytes::Bytes;
use http::Method;
use http_body_util::{BodyExt as _, Full};
use rusty_s3::actions::{CreateMultipartUpload, ListObjectsV2};
use rusty_s3::{S3Action as _, UrlStyle};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;
use support::Env;
use support::tls::{ClientTls, Trust};
use tokio::time::{sleep, timeout};
use trireme_config::config_file::cluster::backups::S3;
use trireme_host::files;

/// How long a signature is valid.
const SIGNATURE_VALIDITY: Duration = Duration::from_secs(3600);
/// How long a server may be silent.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);
/// An upload gets this many bytes per second before it counts as silent.
const SLOWEST: usize = 16 << 10;
const PART: u64 = 8 << 20;
const MOST_PARTS: u64 = 10_000;
const ATTEMPTS: u32 = 3;
/// The limit for XML. A page of 1,000 objects has less than half of it.
const LARGEST_DOCUMENT: usize = 2 << 20;
const PROBE: &str = "trireme-probe";

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Credentials {
    id: String,
    secret: String,
    token: Option<String>,
}

/// The contents of the files that an [`S3`] names.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Connection {
    pub credentials: Credentials,
    pub ca_pem: Option<String>,
}

impl Connection {
    pub fn read(s3: &S3) -> anyhow::Result<Self> {
        Ok(Self {
            credentials: Credentials::read(s3.credentials_file.as_deref())?,
            ca_pem: s3.ca_file.as_deref().map(files::read).transpose()?,
        })
    }
}

impl Credentials {
    fn read(file: Option<&Path>) -> anyhow::Result<Self> {
        match file {
            Some(file) => Self::parse(&files::read(file)?).with_context(|| {
                format!(
                    "{} lacks aws_access_key_id or aws_secret_access_key in [default]",
                    file.display()
                )
            }),
            None => Self::of(|name| std::env::var(name).ok()).context(
                "the bucket needs a credentials file, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            ),
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let mut values = BTreeMap::new();
        let mut is_default = true;
        for line in text.lines().map(str::trim) {
            if line.starts_with('[') {
                is_default = line == "[default]";
            } else if is_default && let Some((name, value)) = line.split_once('=') {
                values.insert(name.trim().to_uppercase(), value.trim().to_owned());
            }
        }
        Self::of(|name| values.get(name).cloned())
    }

    fn of(value: impl Fn(&str) -> Option<String>) -> Option<Self> {
        Some(Self {
            id: value("AWS_ACCESS_KEY_ID")?,
            secret: value("AWS_SECRET_ACCESS_KEY")?,
            token: value("AWS_SESSION_TOKEN"),
        })
    }
}

/// A checked place in a bucket.
pub struct Address {
    bucket: rusty_s3::Bucket,
    /// It is empty or ends in a slash.
    prefix: String,
}

impl Address {
    pub fn of(s3: &S3) -> anyhow::Result<Self> {
        let is_plain = |part: &str| {
            !matches!(part, "" | "." | "..")
                && part
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
        };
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
        let (endpoint, style) = match &s3.endpoint {
            Some(endpoint) => (format!("{}/", endpoint.trim_end_matches('/')), UrlStyle::Path),
            // Amazon's certificates don't cover names with dots.
            None if name.contains('.') => (format!("https://s3.{region}.amazonaws.com"), UrlStyle::Path),
            None => (
                format!("https://s3.{region}.amazonaws.com"),
                UrlStyle::VirtualHost,
            ),
        };
        let url = endpoint
            .parse()
            .ok()
            .filter(|_| !endpoint.contains(['@', '?', '#']));
        let bucket =
            url.and_then(|url| rusty_s3::Bucket::new(url, style, name.to_owned(), region.to_owned()).ok());
        let bucket = bucket.context("the bucket's endpoint isn't a URL such as https://s3.example.com")?;
        Ok(Self { bucket, prefix })
    }
}

/// A request that would be refused again.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Refused(String);

pub struct Bucket {
    env: Env,
    address: Address,
    credentials: rusty_s3::Credentials,
    tls: Option<ClientTls>,
    /// `s3://BUCKET/PREFIX`
    pub url: String,
}

/// A writer that refuses more than its limit.
struct Limited(Vec<u8>, usize);

impl Write for Limited {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        if self.0.len() + bytes.len() > self.1 {
            return Err(std::io::Error::other("the response is too large"));
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl Bucket {
    pub fn new(s3: &S3, connection: &Connection) -> anyhow::Result<Self> {
        let address = Address::of(s3)?;
        let mut tls = None;
        if address.bucket.base_url().scheme() == "https" {
            let ca_pem = match &connection.ca_pem {
                Some(pem) => pem.clone(),
                None => Trust::System.read()?.unwrap_or_default(),
            };
            tls = Some(ClientTls::with_alpn(&ca_pem, None, &[b"http/1.1"])?);
        }
        let Credentials { id, secret, token } = connection.credentials.clone();
        Ok(Self {
            env: Env::production(),
            address,
            credentials: match token {
                Some(token) => rusty_s3::Credentials::new_with_token(id, secret, token),
                None => rusty_s3::Credentials::new(id, secret),
            },
            tls,
            url: s3.url.trim_end_matches('/').to_owned(),
        })
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.address.prefix)
    }

    /// Checks that objects can be written, read back and listed.
    pub async fn probe(&self) -> anyhow::Result<()> {
        self.put(PROBE, Bytes::from_static(PROBE.as_bytes())).await?;
        self.page("", "", None).await.map(drop)
    }

    /// Writes a small object and reads it back.
    pub async fn put(&self, name: &str, content: Bytes) -> anyhow::Result<()> {
        self.put_whole(name, content.clone()).await?;
        let found = self.get(name, content.len()).await?;
        ensure!(
            found == content,
            "{}/{name} differs from what was written",
            self.url
        );
        Ok(())
    }

    async fn put_whole(&self, name: &str, content: Bytes) -> anyhow::Result<()> {
        let url = self
            .address
            .bucket
            .put_object(Some(&self.credentials), &self.key(name))
            .sign(SIGNATURE_VALIDITY);
        let written = self
            .send_with_retries(Method::PUT, url.as_str(), content, LARGEST_DOCUMENT)
            .await;
        written
            .map(drop)
            .with_context(|| format!("failed to write {}/{name}", self.url))
    }

    fn url_to_get(&self, name: &str) -> String {
        self.address
            .bucket
            .get_object(Some(&self.credentials), &self.key(name))
            .sign(SIGNATURE_VALIDITY)
            .into()
    }

    pub async fn get(&self, name: &str, limit: usize) -> anyhow::Result<Vec<u8>> {
        let found = self
            .send_with_retries(Method::GET, &self.url_to_get(name), Bytes::new(), limit)
            .await;
        Ok(found
            .with_context(|| format!("failed to read {}/{name}", self.url))?
            .1)
    }

    pub async fn download(&self, name: &str, out: &mut (dyn Write + Send)) -> anyhow::Result<()> {
        let read = self
            .send(Method::GET, &self.url_to_get(name), Bytes::new(), out)
            .await;
        read.map(drop)
            .with_context(|| format!("failed to read {}/{name}", self.url))
    }

    pub async fn delete(&self, name: &str) -> anyhow::Result<()> {
        let url = self
            .address
            .bucket
            .delete_object(Some(&self.credentials), &self.key(name))
            .sign(SIGNATURE_VALIDITY);
        let deleted = self
            .send_with_retries(Method::DELETE, url.as_str(), Bytes::new(), LARGEST_DOCUMENT)
            .await;
        deleted
            .map(drop)
            .with_context(|| format!("failed to delete {}/{name}", self.url))
    }

    /// Writes a file, in parts if it is large.
    pub async fn upload(&self, name: &str, file: &File) -> anyhow::Result<()> {
        let length = file.metadata()?.len();
        let size = PART.max(length.div_ceil(MOST_PARTS));
        let part = |start: u64| {
            let mut part = vec![0; usize::try_from(size.min(length - start))?];
            file.read_exact_at(&mut part, start)?;
            anyhow::Ok(Bytes::from(part))
        };
        if length <= size {
            return self.put_whole(name, part(0)?).await;
        }
        let bucket = &self.address.bucket;
        let credentials = Some(&self.credentials);
        let key = self.key(name);
        let context = || format!("failed to write {}/{name}", self.url);
        let url = bucket
            .create_multipart_upload(credentials, &key)
            .sign(SIGNATURE_VALIDITY);
        let created = self
            .send_with_retries(Method::POST, url.as_str(), Bytes::new(), LARGEST_DOCUMENT)
            .await;
        let (_, created) = created.with_context(context)?;
        let created =
            CreateMultipartUpload::parse_response(str::from_utf8(&created)?).with_context(context)?;
        let id = created.upload_id();
        let sending = async {
            let mut tags = Vec::new();
            for index in 0..length.div_ceil(size) {
                let url = bucket
                    .upload_part(credentials, &key, u16::try_from(index + 1)?, id)
                    .sign(SIGNATURE_VALIDITY);
                let content = part(index * size)?;
                tags.push(
                    self.send_with_retries(Method::PUT, url.as_str(), content, LARGEST_DOCUMENT)
                        .await?
                        .0,
                );
            }
            let (url, body) = {
                let complete =
                    bucket.complete_multipart_upload(credentials, &key, id, tags.iter().map(String::as_str));
                (complete.sign(SIGNATURE_VALIDITY), complete.body())
            };
            let (_, answer) = self
                .send_with_retries(Method::POST, url.as_str(), body.into(), LARGEST_DOCUMENT)
                .await?;
            // This request can fail after its status was sent.
            error_code(&answer).map_or(Ok(()), |code| Err(anyhow!(code)))
        };
        let sent = sending.await;
        if sent.is_err() {
            let url = bucket
                .abort_multipart_upload(credentials, &key, id)
                .sign(SIGNATURE_VALIDITY);
            // The first error says more.
            let _left = self
                .send_with_retries(Method::DELETE, url.as_str(), Bytes::new(), LARGEST_DOCUMENT)
                .await;
        }
        sent.with_context(context)
    }

    /// Lists the names in `directory` that follow `after`, in order. `directory` ends in a slash.
    pub async fn list(&self, directory: &str, after: &str) -> anyhow::Result<Vec<String>> {
        let mut names = Vec::new();
        let mut token = None;
        loop {
            let (page, next) = self.page(directory, after, token.clone()).await?;
            names.extend(page);
            if next.is_none() {
                names.sort();
                return Ok(names);
            }
            ensure!(next != token, "the listing of {} doesn't end", self.url);
            token = next;
        }
    }

    async fn page(
        &self,
        directory: &str,
        after: &str,
        token: Option<String>,
    ) -> anyhow::Result<(Vec<String>, Option<String>)> {
        let prefix = self.key(directory);
        let mut list = self.address.bucket.list_objects_v2(Some(&self.credentials));
        // Our names need no encoding, and servers differ in theirs.
        list.query_mut().remove("encoding-type");
        list.with_prefix(prefix.clone());
        match token {
            Some(token) => list.with_continuation_token(token),
            None if !after.is_empty() => list.with_start_after(format!("{prefix}{after}")),
            None => {}
        }
        let url = list.sign(SIGNATURE_VALIDITY);
        let listed = self
            .send_with_retries(Method::GET, url.as_str(), Bytes::new(), LARGEST_DOCUMENT)
            .await;
        let context = || format!("failed to list {}", self.url);
        let (_, listed) = listed.with_context(context)?;
        let page = ListObjectsV2::parse_response(str::from_utf8(&listed)?).with_context(context)?;
        let names = page
            .contents
            .iter()
            .filter_map(|object| object.key.strip_prefix(&prefix));
        let names = names.map(str::to_owned).collect();
        Ok((
            names,
            page.next_continuation_token.filter(|token| !token.is_empty()),
        ))
    }

    /// Sends a request, and repeats it unless it is refused. Returns the entity tag and the body.
    async fn send_with_retries(
        &self,
        method: Method,
        url: &str,
        body: Bytes,
        limit: usize,
    ) -> anyhow::Result<(String, Vec<u8>)> {
        let mut attempt = 1;
        loop {
            let mut answer = Limited(Vec::new(), limit);
            let sent = self.send(method.clone(), url, body.clone(), &mut answer).await;
            match sent {
                Err(error) if attempt < ATTEMPTS && !error.is::<Refused>() => {}
                sent => return Ok((sent?, answer.0)),
            }
            sleep(Duration::from_millis(300) * attempt).await;
            attempt += 1;
        }
    }

    async fn send(
        &self,
        method: Method,
        url: &str,
        body: Bytes,
        out: &mut (dyn Write + Send),
    ) -> anyhow::Result<String> {
        let uri: http::Uri = url.parse()?;
        let host = uri.authority().context("the endpoint has no host")?;
        let port = host
            .port_u16()
            .unwrap_or(if self.tls.is_some() { 443 } else { 80 });
        let address = format!("{}:{port}", host.host());
        let time_limit = IDLE_TIMEOUT + Duration::from_secs((body.len() / SLOWEST) as u64);
        let request = http::Request::builder()
            .method(method)
            .uri(uri.path_and_query().map_or("/", |target| target.as_str()))
            .header(http::header::HOST, host.as_str())
            .header(http::header::CONTENT_LENGTH, body.len())
            .body(Full::new(body))?;
        let asking = async {
            let stream = match &self.tls {
                Some(tls) => {
                    tls.connect(&address, http_client::dial_https(&*self.env.net, &address).await?)
                        .await?
                }
                None => self.env.net.connect(&address).await?,
            };
            let mut sender = http_client::open::<Full<Bytes>>(stream).await?;
            anyhow::Ok(sender.send_request(request).await?)
        };
        let silent = || format!("{address} doesn't respond");
        let response = timeout(time_limit, asking).await.with_context(silent)?;
        let (head, mut body) = response
            .with_context(|| format!("failed to reach {address}"))?
            .into_parts();
        let mut refusal = Limited(Vec::new(), LARGEST_DOCUMENT);
        while let Some(frame) = timeout(IDLE_TIMEOUT, body.frame()).await.with_context(silent)? {
            let data = frame?.into_data().unwrap_or_default();
            if head.status.is_success() {
                out.write_all(&data)?;
            } else {
                refusal.write_all(&data)?;
            }
        }
        if !head.status.is_success() {
            let reason = format!("{} {}", head.status, error_code(&refusal.0).unwrap_or_default());
            if head.status.is_server_error() || head.status == http::StatusCode::TOO_MANY_REQUESTS {
                bail!(reason);
            }
            bail!(Refused(reason));
        }
        let tag = head
            .headers
            .get(http::header::ETAG)
            .and_then(|tag| tag.to_str().ok());
        Ok(tag.unwrap_or_default().to_owned())
    }
}

/// Returns the code of an S3 error. The rest may repeat the signed request.
fn error_code(document: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(document);
    let code = text.split_once("<Code>")?.1.chars();
    Some(code.take_while(char::is_ascii_alphanumeric).take(80).collect())
}

#[cfg(test)]
mod tests {
    use super::{Address, Credentials, S3};

    #[test]
    fn a_place_is_checked_and_amazon_is_the_default() {
        let base = |url: &str, endpoint: Option<&str>| {
            let s3 = S3 {
                url: url.to_owned(),
                endpoint: endpoint.map(str::to_owned),
                ..S3::default()
            };
            let address = Address::of(&s3).ok()?;
            Some(format!("{}{}", address.bucket.base_url(), address.prefix))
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
            ("s3://b/../p", None, None),
            ("s3://b", Some("ftp://host"), None),
            ("s3://b", Some("https://user:secret@host"), None),
        ] {
            assert_eq!(base(url, endpoint).as_deref(), expected, "{url}");
        }
    }

    #[test]
    fn only_the_default_profile_is_read() {
        let text =
            "[default]\naws_access_key_id = a\naws_secret_access_key = b=\n[other]\naws_access_key_id = c";
        let found = Credentials::parse(text).expect("credentials");
        assert_eq!((&*found.id, &*found.secret, found.token), ("a", "b=", None));
        assert!(Credentials::parse(&text.replace("default", "mine")).is_none());
    }
}
