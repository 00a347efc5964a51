//! The objects below one prefix of an S3 bucket. Errors never contain a signature or a token.
//!
//! Providers differ in the style of their URLs, and in whether they demand or refuse checksums. A bucket's policy may
//! demand server-side encryption. The responses decide all of these, so none is a setting.

mod address;
mod credentials;
mod form;
mod refusal;
#[cfg(test)]
pub(crate) mod tests;
mod transport;

pub use address::Address;
pub use credentials::Credentials;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use form::Form;
use futures::TryStreamExt as _;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::list::{PaginatedListOptions, PaginatedListStore as _};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStoreExt as _, RetryConfig};
use refusal::Refusal;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Seek as _, Write};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::time::Duration;
use support::{Env, Network};
use tokio::time::timeout;
use transport::{Transport, cause};
use trireme_formats::backup_policy::S3;
use trireme_host::files;
use trireme_tls::{ClientTls, Trust};

const PART: u64 = 8 << 20;
const MAX_PARTS: u64 = 10_000;
const RETRIES: usize = 2;
/// Outside of a cloud, nothing answers at the address of the metadata service.
const ROLE_TIMEOUT: Duration = Duration::from_secs(10);
const PROBE: &str = "trireme-probe";

/// The contents of the files that an [`S3`] names, or what the environment has in their place.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Connection {
    pub credentials: Credentials,
    pub ca_pem: Option<String>,
}

/// It changes when an object is overwritten.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Version {
    size: u64,
    tag: Option<String>,
}

pub struct Bucket {
    client: AmazonS3,
    builder: AmazonS3Builder,
    /// The form of the last write that succeeded.
    form: parking_lot::Mutex<Form>,
    prefix: String,
    /// `s3://BUCKET/PREFIX`
    pub url: String,
}

impl Connection {
    /// Whether this process has none of the credentials that `s3` refers to.
    pub fn is_absent(s3: &S3) -> bool {
        match &s3.credentials_file {
            Some(file) => matches!(file.try_exists(), Ok(false)),
            None => Credentials::named(&credentials::environment, true).is_ok_and(|found| {
                found == Credentials::Role(credentials::Role::Instance { endpoint: None })
            }),
        }
    }

    pub fn read(s3: &S3) -> anyhow::Result<Self> {
        Ok(Self {
            credentials: match &s3.credentials_file {
                Some(file) => Credentials::read(file)?,
                None => Credentials::named(&credentials::environment, Address::parse(s3)?.is_amazon)?,
            },
            ca_pem: s3.ca_file.as_deref().map(files::read).transpose()?,
        })
    }
}

impl From<&ObjectMeta> for Version {
    fn from(object: &ObjectMeta) -> Self {
        Self {
            size: object.size,
            tag: object.e_tag.clone(),
        }
    }
}

impl Bucket {
    /// Checks that the prefix can be listed. It writes nothing.
    pub async fn open(s3: &S3, connection: &Connection) -> anyhow::Result<Self> {
        let connection = Connection {
            credentials: connection.credentials.for_this_process()?,
            ..connection.clone()
        };
        Self::open_over(Env::production().net, s3, &connection).await
    }

    async fn open_over(net: Arc<dyn Network>, s3: &S3, connection: &Connection) -> anyhow::Result<Self> {
        let address = Address::parse(s3)?;
        let builder = builder(net, &address, connection).await?;
        let at = |base: &str| {
            let builder = builder.clone().with_endpoint(base);
            anyhow::Ok(Self {
                client: builder.clone().build()?,
                builder,
                form: parking_lot::Mutex::default(),
                prefix: address.prefix.clone(),
                url: s3.url.trim_end_matches('/').to_owned(),
            })
        };
        let error = match at(&address.base)?.reached().await {
            Err(error)
                if error
                    .downcast_ref()
                    .is_some_and(|refusal: &Refusal| !refusal.is_temporary()) =>
            {
                error
            }
            reached => return reached,
        };
        let Some(alternative) = &address.alternative else {
            return Err(error);
        };
        at(alternative)?
            .reached()
            .await
            .map_err(|other| match other.downcast_ref::<Refusal>() {
                Some(refusal) => anyhow::anyhow!("{error:#}; at {alternative}: {refusal}"),
                None => error,
            })
    }

    async fn reached(self) -> anyhow::Result<Self> {
        let options = PaginatedListOptions {
            max_keys: Some(1),
            ..PaginatedListOptions::default()
        };
        let listed = self.client.list_paginated(Some(&self.prefix), options).await;
        listed.map_err(cause).with_context(|| self.failed("list", ""))?;
        Ok(self)
    }

    fn path(&self, name: &str) -> Path {
        format!("{}{name}", self.prefix).into()
    }

    fn failed(&self, verb: &str, name: &str) -> String {
        format!("failed to {verb} {}/{name}", self.url)
    }

    /// Checks that objects can be written and read back.
    pub async fn probe(&self) -> anyhow::Result<()> {
        self.put(PROBE, Bytes::from_static(PROBE.as_bytes()))
            .await
            .map(drop)
    }

    /// Writes a small object and reads it back.
    pub async fn put(&self, name: &str, content: Bytes) -> anyhow::Result<Version> {
        let (path, content) = (&self.path(name), &content);
        self.write(name, |client| async move {
            client
                .put(path, content.clone().into())
                .await
                .map(drop)
                .map_err(cause)
        })
        .await?;
        let (found, version) = self.read(name, content.len() as u64, || Ok(Vec::new())).await?;
        ensure!(
            found == *content,
            "{}/{name} differs from what was written",
            self.url
        );
        Ok(version)
    }

    /// Writes a file, in parts if it is large.
    pub async fn upload(&self, name: &str, file: &File) -> anyhow::Result<()> {
        self.write(name, |client| upload(client, self.path(name), file))
            .await
    }

    /// Runs `send`. If the server rejects the request, it tries the forms that the rejection may ask for.
    async fn write<F>(&self, name: &str, send: impl Fn(AmazonS3) -> F) -> anyhow::Result<()>
    where
        F: Future<Output = anyhow::Result<()>>,
    {
        let form = *self.form.lock();
        let Err(error) = send(form.client(&self.builder)?).await else {
            return Ok(());
        };
        let status = error.downcast_ref().map(|refusal: &Refusal| refusal.status);
        for other in status.map(|status| form.alternatives(status)).unwrap_or_default() {
            if send(other.client(&self.builder)?).await.is_ok() {
                *self.form.lock() = other;
                return Ok(());
            }
        }
        Err(error.context(self.failed("write", name)))
    }

    /// Reads an object of at most `limit` bytes.
    pub async fn get(&self, name: &str, limit: u64) -> anyhow::Result<Vec<u8>> {
        Ok(self.read(name, limit, || Ok(Vec::new())).await?.0)
    }

    /// Replaces the content of `file` with an object, and rewinds it.
    pub async fn download(&self, name: &str, file: &File) -> anyhow::Result<Version> {
        let emptied = || {
            let mut file = file;
            file.set_len(0)?;
            file.rewind().map(|()| file)
        };
        let (mut file, version) = self.read(name, u64::MAX, emptied).await?;
        file.rewind()?;
        Ok(version)
    }

    /// The library resumes a download that breaks off, but only during its first minutes, and only if the
    /// server has ranges. Otherwise, this starts again with another writer from `begin`.
    async fn read<W: Write>(
        &self,
        name: &str,
        limit: u64,
        begin: impl Fn() -> io::Result<W>,
    ) -> anyhow::Result<(W, Version)> {
        let failed = || self.failed("read", name);
        let mut retries = 0..RETRIES;
        loop {
            let object = self
                .client
                .get(&self.path(name))
                .await
                .map_err(cause)
                .with_context(failed)?;
            let version = Version::from(&object.meta);
            ensure!(version.size <= limit, "{}: it is too large", failed());
            let mut out = begin()?;
            let mut chunks = object.into_stream();
            loop {
                match chunks.try_next().await {
                    Ok(Some(chunk)) => out.write_all(&chunk).with_context(|| self.failed("save", name))?,
                    Ok(None) => return Ok((out, version)),
                    Err(_) if retries.next().is_some() => break,
                    Err(error) => return Err(cause(error).context(failed())),
                }
            }
        }
    }

    pub async fn delete(&self, name: &str) -> anyhow::Result<()> {
        match self.client.delete(&self.path(name)).await.map_err(cause) {
            // Google reports an object that is gone already.
            Err(error)
                if error
                    .downcast_ref()
                    .is_some_and(|refusal: &Refusal| refusal.status == 404) =>
            {
                Ok(())
            }
            deleted => deleted.with_context(|| self.failed("delete", name)),
        }
    }

    /// Lists the names in `directory` that follow `after`. `directory` ends in a slash.
    pub async fn list(&self, directory: &str, after: &str) -> anyhow::Result<BTreeMap<String, Version>> {
        let prefix = format!("{}{directory}", self.prefix);
        let mut objects = BTreeMap::new();
        let mut options = PaginatedListOptions {
            offset: (!after.is_empty()).then(|| format!("{prefix}{after}")),
            ..PaginatedListOptions::default()
        };
        loop {
            let page = self.client.list_paginated(Some(&prefix), options.clone()).await;
            let page = page
                .map_err(cause)
                .with_context(|| self.failed("list", directory))?;
            objects.extend(page.result.objects.iter().filter_map(|object| {
                Some((
                    object.location.as_ref().strip_prefix(&prefix)?.to_owned(),
                    object.into(),
                ))
            }));
            let next = page.page_token.filter(|token| !token.is_empty());
            if next.is_none() {
                return Ok(objects);
            }
            ensure!(
                next != options.page_token,
                "the listing of {} doesn't end",
                self.url
            );
            (options.offset, options.page_token) = (None, next);
        }
    }
}

/// Returns the client's configuration, with a source of keys that has answered.
async fn builder(
    net: Arc<dyn Network>,
    address: &Address,
    connection: &Connection,
) -> anyhow::Result<AmazonS3Builder> {
    let trusting = |pem: Option<String>| {
        let tls = pem
            .map(|pem| ClientTls::with_alpn(&pem, None, &[b"http/1.1"]))
            .transpose()?;
        anyhow::Ok(Transport {
            net: net.clone(),
            tls,
        })
    };
    let system = || Trust::System.read().ok().flatten();
    let builder = AmazonS3Builder::new()
        .with_bucket_name(&address.name)
        .with_region(&address.region)
        // With this, the library takes the endpoint for the bucket's URL, in either style.
        .with_virtual_hosted_style_request(true)
        .with_endpoint(&address.base)
        // Google lacks it.
        .with_disable_bulk_delete(true)
        .with_retry(RetryConfig {
            max_retries: RETRIES,
            ..RetryConfig::default()
        });
    let mut builder = connection.credentials.configure(builder);
    if matches!(connection.credentials, Credentials::Role(_)) {
        // The token service may be a public one, or the bucket's own server.
        let both = system()
            .into_iter()
            .chain(connection.ca_pem.clone())
            .reduce(|all, pem| all + "\n" + &pem);
        let role = builder
            .clone()
            .with_http_connector(trusting(both)?)
            .build()?
            .credentials()
            .clone();
        let key = timeout(ROLE_TIMEOUT, role.get_credential()).await;
        let key = key
            .context("its service doesn't respond")
            .and_then(|key| key.map_err(cause));
        key.context("failed to assume a role")
            .context(credentials::NEEDED)?;
        builder = builder.with_credentials(role);
    }
    Ok(builder.with_http_connector(trusting(connection.ca_pem.clone().or_else(system))?))
}

async fn upload(client: AmazonS3, path: Path, file: &File) -> anyhow::Result<()> {
    let length = file.metadata()?.len();
    let size = PART.max(length.div_ceil(MAX_PARTS));
    let part = |start: u64| {
        let mut part = vec![0; usize::try_from(size.min(length - start))?];
        file.read_exact_at(&mut part, start)?;
        anyhow::Ok(part.into())
    };
    if length <= size {
        return client.put(&path, part(0)?).await.map(drop).map_err(cause);
    }
    let mut upload = client.put_multipart(&path).await.map_err(cause)?;
    let sending = async {
        for index in 0..length.div_ceil(size) {
            upload.put_part(part(index * size)?).await.map_err(cause)?;
        }
        upload.complete().await.map(drop).map_err(cause)
    };
    let sent = sending.await;
    if sent.is_err() {
        // The first error says more.
        let _left = upload.abort().await;
    }
    sent
}
