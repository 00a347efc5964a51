//! The only way into a debug bundle. Each sort of content is reduced to what is harmless, and then masked.

use super::harmless::{Secrets, reduce_list, reduce_log, reduce_status};
use super::mask::Mask;
use anyhow::Context as _;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::{Stream, StreamExt as _};
use jiff::Timestamp;
use serde_json::{Value, json};
use std::fs::File;
use std::io::{BufWriter, Read, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::pin::pin;
use trireme_host::files;

pub struct Archive {
    tar: tar::Builder<GzEncoder<File>>,
    path: PathBuf,
    directory: String,
    time: u64,
    mask: Mask,
    secrets: Secrets,
}

pub enum Content {
    /// Facts about this machine, which don't come from the cluster.
    About(Value),
    Status(Value),
    Log(String),
    /// A server's metrics or health checks, which have only names and figures.
    Figures(String),
    /// Why something couldn't be read.
    Failure(anyhow::Error),
}

impl Archive {
    pub fn create(
        path: &Path,
        directory: String,
        now: Timestamp,
        mask: Mask,
        secrets: Secrets,
    ) -> anyhow::Result<Self> {
        let file = files::create_secret(path)?;
        Ok(Self {
            tar: tar::Builder::new(GzEncoder::new(file, Compression::default())),
            path: path.to_owned(),
            directory,
            time: u64::try_from(now.as_second()).unwrap_or_default(),
            mask,
            secrets,
        })
    }

    pub fn add(&mut self, name: &str, content: Content) -> anyhow::Result<()> {
        let text = match content {
            Content::About(facts) => format!("{:#}\n", self.masked(facts)),
            Content::Status(mut status) => {
                reduce_status("", &mut status);
                format!("{:#}\n", self.masked(status))
            }
            Content::Log(log) if self.secrets == Secrets::Unknown => self.mask.apply(&reduce_log(&log)),
            Content::Log(text) | Content::Figures(text) => self.mask.apply(&text),
            Content::Failure(error) => self.mask.apply(&format!("{error:#}\n")),
        };
        self.append(name, text.len() as u64, text.as_bytes())
    }

    /// Adds a list of objects, of which one page is in memory at a time. A failure becomes its field `error`.
    pub async fn add_list(
        &mut self,
        name: &str,
        pages: impl Stream<Item = anyhow::Result<Value>>,
    ) -> anyhow::Result<()> {
        // The header needs the size. The directory for temporary files may be in memory.
        let spool = tempfile::tempfile_in(self.path.with_file_name(".")).or_else(|_| tempfile::tempfile());
        let mut spool = BufWriter::new(spool.context("failed to create a temporary file")?);
        let mut pages = pin!(pages);
        let mut rest = json!({});
        let mut separator = "";
        write!(spool, "{{\"items\": [")?;
        while let Some(page) = pages.next().await {
            match page {
                Ok(mut page) => {
                    reduce_list(&mut page, self.secrets);
                    for item in page["items"].as_array_mut().into_iter().flatten() {
                        write!(spool, "{separator}\n{:#}", self.masked(item.take()))?;
                        separator = ",";
                    }
                    rest = page;
                }
                Err(error) => rest["error"] = format!("{error:#}").into(),
            }
        }
        write!(spool, "\n]")?;
        for field in ["kind", "apiVersion", "metadata", "error"] {
            if let Some(value) = rest.get_mut(field) {
                write!(spool, ", \"{field}\": {}", self.masked(value.take()))?;
            }
        }
        writeln!(spool, "}}")?;
        let mut file = spool.into_inner()?;
        let size = file.stream_position()?;
        file.rewind()?;
        self.append(name, size, file)
    }

    pub fn finish(self) -> anyhow::Result<()> {
        let file = self.tar.into_inner()?.finish()?;
        file.sync_all().context("failed to write the archive")
    }

    /// Masks each string by itself, so that the file stays JSON.
    fn masked(&self, value: Value) -> Value {
        match value {
            Value::String(text) => self.mask.apply(&text).into(),
            Value::Array(items) => items.into_iter().map(|item| self.masked(item)).collect(),
            Value::Object(fields) => fields
                .into_iter()
                .map(|(name, value)| (self.mask.apply(&name), self.masked(value)))
                .collect(),
            other => other,
        }
    }

    fn append(&mut self, name: &str, size: u64, content: impl Read) -> anyhow::Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o644);
        header.set_mtime(self.time);
        header.set_size(size);
        let path = format!("{}/{name}", self.directory);
        self.tar
            .append_data(&mut header, path, content)
            .with_context(|| format!("failed to add {name} to the archive"))
    }
}

#[cfg(test)]
mod tests {
    use super::super::secret_index::SecretIndex;
    use super::*;

    const LOG: &str = r#"2026-01-01T00:00:00Z  WARN pod{name=a}: agent: failed to mount error=UNREAD
UNREAD goes on
2026-01-01T00:00:01Z ERROR kvstore_server::start: failed to write error="no space"
2026-01-01T00:00:02+0000 m1 trireme[7]: trireme: failed to open "/data"
{"timestamp": "2026", "level": "WARN", "fields": {"message": "failed to pull", "error": "UNREAD"}}"#;

    /// Returns the files of a bundle. `MARK` stands for a password, and `UNREAD` for what a Secret might have.
    async fn bundle(secrets: Secrets) -> Vec<String> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("b.tar.gz");
        let mask = Mask::new(SecretIndex::new().unwrap()).unwrap();
        let mut archive =
            Archive::create(&path, "b".to_owned(), Timestamp::UNIX_EPOCH, mask, secrets).unwrap();
        let page = json!({"kind": "EventList", "items": [
            {"reason": "Failed", "message": "MARK"},
            {"reason": "Pulled", "message": "UNREAD", "metadata": {"labels": {"name": "UNREAD"}}}]});
        let pages = [Ok(page.clone()), Ok(page), Err(anyhow::anyhow!("timed out"))];
        archive
            .add_list("events", futures::stream::iter(pages))
            .await
            .unwrap();
        let status = json!({"field_of_tomorrow": "MARK", "diagnosis": {"problems": [
            {"rule": "crash", "cause": "It exited", "evidence": ["redis-cli -a MARK ping"]},
            {"rule": "store", "evidence": ["m2 is down"]}]}});
        archive.add("status", Content::Status(status)).unwrap();
        archive.add("log", Content::Log(LOG.to_owned())).unwrap();
        archive.finish().unwrap();
        let mut tar = tar::Archive::new(flate2::read::GzDecoder::new(File::open(path).unwrap()));
        tar.entries()
            .unwrap()
            .map(|file| std::io::read_to_string(file.unwrap()).unwrap())
            .collect()
    }

    #[tokio::test]
    async fn no_file_quotes_a_workload_and_free_text_needs_all_secrets_to_be_known() {
        for (secrets, unread) in [(Secrets::Known, 7), (Secrets::Unknown, 0)] {
            let all = bundle(secrets).await.concat();
            assert_eq!(
                ["MARK", "UNREAD"].map(|word| all.matches(word).count()),
                [0, unread],
                "{all}"
            );
            for kept in [
                "It exited",
                "m2 is down",
                "failed to mount",
                "failed to pull",
                "no space",
                "/data",
            ] {
                assert!(all.contains(kept), "{kept}: {all}");
            }
        }
    }

    #[tokio::test]
    async fn pages_become_one_list_that_says_if_it_is_incomplete() {
        let list: Value = serde_json::from_str(&bundle(Secrets::Known).await[0]).unwrap();
        assert_eq!(list["items"].as_array().map(Vec::len), Some(4));
        assert_eq!([&list["kind"], &list["error"]], ["EventList", "timed out"]);
    }
}
