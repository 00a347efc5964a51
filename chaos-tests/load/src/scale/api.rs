//! Requests to the API through `kubectl proxy`, so that no process is started for each of them.

use super::items;
use super::retry::{self, Refusal};
use anyhow::Context as _;
use serde_json::Value;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

pub const JSON: &str = "application/json";
const TABLE: &str = "application/json;as=Table;g=meta.k8s.io;v=v1";
/// The rows of one response. A whole list of pods would add to the server's peak of memory.
const PAGE: u32 = 2000;
const TIMEOUT: Duration = Duration::from_secs(120);

pub struct Api {
    proxy: Child,
    address: String,
}

impl Api {
    pub fn open(kubeconfig: &Path) -> anyhow::Result<Self> {
        let mut command = Command::new("kubectl");
        command
            .args(["proxy", "--port=0"])
            .env("KUBECONFIG", kubeconfig)
            .stdout(Stdio::piped());
        let mut api = Self {
            proxy: command.spawn().context("failed to start kubectl proxy")?,
            address: String::new(),
        };
        let mut line = String::new();
        BufReader::new(api.proxy.stdout.as_mut().context("kubectl has no output")?).read_line(&mut line)?;
        api.address = line
            .split_whitespace()
            .last()
            .context("kubectl proxy printed no address")?
            .to_owned();
        Ok(api)
    }

    pub fn text(&self, path: &str) -> anyhow::Result<String> {
        retry::request(|| Ok(io::read_to_string(self.request("GET", path, "*/*", "")?)?))
    }

    pub fn get(&self, path: &str, accept: &str) -> anyhow::Result<Value> {
        retry::request(|| {
            let text = io::read_to_string(self.request("GET", path, accept, "")?)?;
            Ok(serde_json::from_str(&text)?)
        })
    }

    /// Lists a table without its objects, and returns what `read` finds in the cells of each row.
    pub fn rows<T>(&self, path: &str, read: impl Fn(&Value) -> Option<T>) -> anyhow::Result<Vec<T>> {
        let separator = if path.contains('?') { '&' } else { '?' };
        let first = format!("{path}{separator}includeObject=None&limit={PAGE}");
        let mut page = self.get(&first, TABLE)?;
        let mut rows = Vec::new();
        loop {
            rows.extend(items(&page["rows"]).filter_map(|row| read(&row["cells"])));
            match page["metadata"]["continue"].as_str() {
                None | Some("") => return Ok(rows),
                Some(token) => page = self.get(&format!("{first}&continue={token}"), TABLE)?,
            }
        }
    }

    pub fn send(&self, method: &str, path: &str, body: &Value) -> anyhow::Result<()> {
        retry::write(method, || self.send_once(method, path, body))
    }

    /// For timed writes, whose failures are part of the result.
    pub fn send_once(&self, method: &str, path: &str, body: &Value) -> anyhow::Result<()> {
        io::copy(
            &mut self.request(method, path, JSON, &body.to_string())?,
            &mut io::sink(),
        )?;
        Ok(())
    }

    /// Returns the body of a successful response. With HTTP/1.0 it has no chunks, and ends with
    /// the connection.
    pub fn request(
        &self,
        method: &str,
        path: &str,
        accept: &str,
        body: &str,
    ) -> anyhow::Result<BufReader<TcpStream>> {
        let mut stream = TcpStream::connect(&self.address)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let kind = if method == "PATCH" {
            "application/merge-patch+json"
        } else {
            JSON
        };
        let request = format!(
            "{method} {path} HTTP/1.0\r\nHost: {}\r\nAccept: {accept}\r\nContent-Type: {kind}\r\nContent-Length: {}\r\n\r\n{body}",
            self.address,
            body.len()
        );
        stream.write_all(request.as_bytes())?;
        let mut response = BufReader::new(stream);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") && response.read_line(&mut head)? > 0 {}
        let status = head
            .split_whitespace()
            .nth(1)
            .and_then(|word| word.parse::<u16>().ok());
        let status = status.with_context(|| format!("{method} {path}: no response"))?;
        if !(200..300).contains(&status) {
            let seconds = head
                .lines()
                .find_map(|line| line.strip_prefix("Retry-After: ")?.parse::<u64>().ok());
            let refusal = Refusal {
                status,
                retry_after: seconds.map(Duration::from_secs),
                body: io::read_to_string(response)?,
            };
            return Err(anyhow::Error::new(refusal).context(format!("{method} {path}")));
        }
        Ok(response)
    }
}

impl Drop for Api {
    fn drop(&mut self) {
        let _ended = self.proxy.kill().and_then(|()| self.proxy.wait());
    }
}
