//! A mock of S3 in the test's process. Every bucket exists, and no signature is checked.
//!
//! It has the habits of several providers at once: Google's XML namespace, Amazon's demand for a checksum
//! under Object Lock, and short pages.

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::sync::Arc;

const PAGE: usize = 20;

/// The server. It stops when it is dropped.
pub struct S3 {
    /// `http://ADDRESS:PORT`
    pub endpoint: String,
    listener: TcpListener,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Clone)]
pub struct Request {
    pub source: IpAddr,
    pub method: String,
    /// `BUCKET/KEY`, or `BUCKET` for a listing.
    pub path: String,
    pub query: BTreeMap<String, String>,
    /// The names are in lower case.
    pub headers: BTreeMap<String, String>,
}

pub struct Response {
    status: u16,
    headers: BTreeMap<&'static str, String>,
    body: Vec<u8>,
}

type Interceptor = Box<dyn FnMut(&Request) -> Option<Response> + Send>;

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Vec<u8>>,
    parts: BTreeMap<String, BTreeMap<u32, Vec<u8>>>,
    requests: Vec<Request>,
    interceptor: Option<Interceptor>,
}

impl S3 {
    /// The text of a credentials file.
    pub const CREDENTIALS: &str = "[default]\naws_access_key_id = tester\naws_secret_access_key = a-secret\n";

    /// Listens on the loopback interface, which needs no root.
    pub fn on_loopback() -> Self {
        Self::serve(TcpListener::bind("127.0.0.1:0").expect("a port"))
    }

    pub fn serve(listener: TcpListener) -> Self {
        let state = Arc::<Mutex<State>>::default();
        let server = Self {
            endpoint: format!("http://{}", listener.local_addr().expect("an address")),
            listener: listener.try_clone().expect("a descriptor"),
            state: state.clone(),
        };
        std::thread::spawn(move || {
            while let Ok((stream, _)) = listener.accept() {
                let state = state.clone();
                std::thread::spawn(move || exchange(&stream, &state));
            }
        });
        server
    }

    /// The objects by `BUCKET/KEY`. Requests wait while the result lives.
    pub fn objects(&self) -> MappedMutexGuard<'_, BTreeMap<String, Vec<u8>>> {
        MutexGuard::map(self.state.lock(), |state| &mut state.objects)
    }

    /// Returns all requests so far, oldest first.
    pub fn requests(&self) -> Vec<Request> {
        self.state.lock().requests.clone()
    }

    /// Lets `interceptor` answer first from now on. With `None`, a request gets its usual response.
    pub fn intercept(&self, interceptor: impl FnMut(&Request) -> Option<Response> + Send + 'static) {
        self.state.lock().interceptor = Some(Box::new(interceptor));
    }
}

impl Drop for S3 {
    fn drop(&mut self) {
        // This ends the thread that accepts.
        let _closed = rustix::net::shutdown(&self.listener, rustix::net::Shutdown::Both);
    }
}

impl Request {
    pub fn is_write(&self) -> bool {
        self.method != "GET"
    }
}

impl Response {
    pub fn new(status: u16, body: impl Into<Vec<u8>>) -> Self {
        let body = body.into();
        let headers = [
            ("content-length", body.len().to_string()),
            ("etag", tag_of(&body)),
        ];
        Self {
            status,
            headers: headers.into(),
            body,
        }
    }

    pub fn error(status: u16, code: &str, message: &str) -> Self {
        Self::new(
            status,
            format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>"),
        )
    }

    #[must_use]
    pub fn with_header(mut self, name: &'static str, value: &str) -> Self {
        self.headers.insert(name, value.to_owned());
        self
    }
}

fn tag_of(content: &[u8]) -> String {
    format!(
        "\"{:x}\"",
        BuildHasherDefault::<DefaultHasher>::new().hash_one(content)
    )
}

fn exchange(mut stream: &TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let mut lines = reader.by_ref().lines().map_while(Result::ok);
    let first = lines.next().unwrap_or_default();
    let [method, target, _] = first.split(' ').collect::<Vec<_>>()[..] else {
        return Ok(());
    };
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let headers = lines.map_while(|line| {
        let (name, value) = line.split_once(':')?;
        Some((name.to_lowercase(), value.trim().to_owned()))
    });
    let request = Request {
        source: stream.peer_addr()?.ip(),
        method: method.to_owned(),
        path: path.trim_matches('/').to_owned(),
        query: form_urlencoded::parse(query.as_bytes()).into_owned().collect(),
        headers: headers.collect(),
    };
    let length = request.headers.get("content-length");
    let mut body = vec![0; length.map_or(0, |length| length.parse().expect("a number"))];
    reader.read_exact(&mut body)?;
    let response = state.lock().respond(&request, body);
    let mut head = format!("HTTP/1.1 {} -\r\nconnection: close\r\n", response.status);
    head.extend(
        response
            .headers
            .iter()
            .map(|(name, value)| format!("{name}: {value}\r\n")),
    );
    stream.write_all(&[head.as_bytes(), b"\r\n", &response.body].concat())
}

impl State {
    fn respond(&mut self, request: &Request, body: Vec<u8>) -> Response {
        self.requests.push(request.clone());
        if let Some(response) = self.interceptor.as_mut().and_then(|intercept| intercept(request)) {
            return response;
        }
        let path = request.path.clone();
        let has = |name: &str| request.query.contains_key(name);
        let is_checksum = |name: &String| name == "content-md5" || name.starts_with("x-amz-checksum-");
        match request.method.as_str() {
            "GET" if has("list-type") => return self.list(request),
            "GET" => {
                return match self.objects.get(&path) {
                    Some(object) => Response::new(200, object.clone()),
                    None => Response::error(404, "NoSuchKey", "The specified key does not exist."),
                };
            }
            "PUT" if !request.headers.keys().any(is_checksum) => {
                return Response::error(400, "InvalidRequest", "Object Lock needs a checksum.");
            }
            "PUT" if has("uploadId") => {
                let number = request.query["partNumber"].parse().expect("a number");
                self.parts.entry(path).or_default().insert(number, body);
            }
            "PUT" => drop(self.objects.insert(path, body)),
            "POST" if has("uploads") => return Response::new(200, "<Result><UploadId>1</UploadId></Result>"),
            "POST" if has("uploadId") => {
                let parts = self.parts.remove(&path).unwrap_or_default();
                self.objects
                    .insert(path, parts.into_values().collect::<Vec<_>>().concat());
                return Response::new(200, "<Result><ETag>1</ETag></Result>");
            }
            "DELETE" if has("uploadId") => drop(self.parts.remove(&path)),
            "DELETE" => drop(self.objects.remove(&path)),
            _ => return Response::error(501, "NotImplemented", "The mock lacks this request."),
        }
        Response::new(200, "")
    }

    fn list(&self, request: &Request) -> Response {
        let value = |name: &str| request.query.get(name).map_or("", String::as_str);
        let after = value("start-after").max(value("continuation-token"));
        let bucket = format!("{}/", request.path);
        let found = self.objects.iter().filter_map(|(path, object)| {
            let key = path.strip_prefix(&bucket)?;
            (key.starts_with(value("prefix")) && key > after).then_some((key, object))
        });
        let page: Vec<_> = found.take(PAGE).collect();
        let mut text = "<ListBucketResult xmlns='http://doc.s3.amazonaws.com/2006-03-01'>".to_owned();
        text.extend(page.iter().map(|(key, object)| {
            let (size, tag) = (object.len(), tag_of(object));
            let time = "<LastModified>2027-01-01T00:00:00.000Z</LastModified>";
            format!("<Contents><Key>{key}</Key><Size>{size}</Size><ETag>{tag}</ETag>{time}</Contents>")
        }));
        let last = page.get(PAGE - 1);
        text.extend(last.map(|(key, _)| format!("<NextContinuationToken>{key}</NextContinuationToken>")));
        Response::new(200, text + "</ListBucketResult>")
    }
}
