//! The client against a mock. Its network ends every connection there, whatever the address.

use super::{Bucket, Connection, Credentials, PART, S3};
use jiff::{SignedDuration, Timestamp};
use serde_json::json;
use std::io::{self, Read as _, Write as _};
use std::sync::Arc;
use support::{BoxedIo, Env, Listener, Network};
use test_s3::{Response, S3 as Mock};

struct OnlyTo(String);

#[async_trait::async_trait]
impl Network for OnlyTo {
    async fn connect(&self, _: &str) -> io::Result<BoxedIo> {
        Env::production().net.connect(&self.0).await
    }

    async fn listen(&self, _: &str) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

async fn open_with(mock: &Mock, credentials: Credentials) -> anyhow::Result<Bucket> {
    let s3 = S3 {
        url: "s3://b/p".to_owned(),
        endpoint: Some("http://s3.test".to_owned()),
        ..S3::default()
    };
    let net = Arc::new(OnlyTo(mock.endpoint.replace("http://", "")));
    Bucket::open_over(
        net,
        &s3,
        &Connection {
            credentials,
            ca_pem: None,
        },
    )
    .await
}

/// Opens `s3://b/p`.
pub async fn open(mock: &Mock) -> anyhow::Result<Bucket> {
    let key = Credentials::Key {
        id: "a".into(),
        secret: "b".into(),
        token: Some("hunter2".into()),
    };
    open_with(mock, key).await
}

#[tokio::test]
async fn googles_listings_and_amazons_object_lock_work() {
    let mock = Mock::on_loopback();
    let bucket = open(&mock).await.unwrap();
    for number in 10..60 {
        bucket.put(&format!("d/{number}"), "x".into()).await.unwrap();
    }
    bucket.delete("d/59").await.unwrap();
    let names = bucket.list("d/", "14").await.unwrap().into_keys();
    assert!(names.eq((15..59).map(|number| number.to_string())));
    let content = [vec![1; PART as usize], vec![2; 9]].concat();
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(&content).unwrap();
    bucket.upload("large", &file).await.unwrap();
    assert!(mock.objects()["b/p/large"] == content);
    assert!(bucket.get("large", PART).await.is_err());
}

#[tokio::test]
async fn a_server_may_refuse_checksums_and_the_path_style() {
    let mock = Mock::on_loopback();
    mock.intercept(|request| {
        if request.headers["host"] != "b.s3.test" {
            Some(Response::error(403, "SecondLevelDomainForbidden", ""))
        } else if request.headers.contains_key("x-amz-checksum-sha256") {
            Some(Response::error(501, "NotImplemented", ""))
        } else {
            (request.path == "p/name").then(|| Response::new(200, "x"))
        }
    });
    let bucket = open(&mock).await.unwrap();
    for _ in 0..2 {
        bucket.put("name", "x".into()).await.unwrap();
    }
    assert_eq!(
        mock.requests()
            .iter()
            .filter(|request| request.is_write())
            .count(),
        3
    );
}

#[tokio::test]
async fn a_policy_may_demand_server_side_encryption() {
    for demanded in ["AES256", "aws:kms"] {
        let mock = Mock::on_loopback();
        let bucket = open(&mock).await.unwrap();
        mock.intercept(move |request| {
            let named = request.headers.get("x-amz-server-side-encryption");
            (request.is_write() && named.is_none_or(|named| named != demanded))
                .then(|| Response::error(403, "AccessDenied", ""))
        });
        bucket.put("first", "x".into()).await.unwrap();
        let before = mock.requests().len();
        bucket.put("second", "y".into()).await.unwrap();
        assert_eq!(mock.objects()["b/p/second"], b"y");
        assert_eq!(mock.requests().len() - before, 2, "one write and one read");
    }
}

#[tokio::test]
async fn an_error_has_the_message_and_the_region_but_no_token() {
    let mock = Mock::on_loopback();
    let bucket = open(&mock).await.unwrap();
    mock.intercept(|_| {
        let moved = Response::error(301, "PermanentRedirect", "Take hunter2 elsewhere.");
        Some(moved.with_header("x-amz-bucket-region", "eu-west-1"))
    });
    assert_eq!(
        format!("{:#}", bucket.get("name", 1).await.unwrap_err()),
        "failed to read s3://b/p/name: 301 Moved Permanently: PermanentRedirect: Take REDACTED elsewhere; \
         the bucket's region is eu-west-1"
    );
    mock.intercept(|_| Some(Response::new(200, "<html><body>Welcome</body></html>")));
    assert!(
        bucket.list("d/", "").await.is_err(),
        "a web page isn't an empty bucket"
    );
}

#[tokio::test]
async fn a_download_outlasts_a_busy_server_and_a_broken_connection() {
    let mock = Mock::on_loopback();
    let bucket = open(&mock).await.unwrap();
    bucket.put("name", "content".into()).await.unwrap();
    let cut = Response::new(200, "con").with_header("content-length", "7");
    let mut faults = [Response::error(503, "SlowDown", ""), cut].into_iter();
    mock.intercept(move |_| faults.next());
    let mut file = tempfile::tempfile().unwrap();
    bucket.download("name", &file).await.unwrap();
    let mut text = String::new();
    file.read_to_string(&mut text).unwrap();
    assert_eq!(text, "content");
}

/// Answers as the services of roles do. The keys have `token`, and are valid for `hours`.
fn issue(mock: &Mock, token: &'static str, hours: i64) {
    let end = Timestamp::now() + SignedDuration::from_hours(hours);
    let json = json!({"AccessKeyId": "a", "SecretAccessKey": "b", "Token": token, "Expiration": end});
    let xml = format!(
        "<R><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>a</AccessKeyId><SecretAccessKey>b\
         </SecretAccessKey><SessionToken>{token}</SessionToken><Expiration>{end}</Expiration></Credentials>\
         </AssumeRoleWithWebIdentityResult></R>"
    );
    mock.intercept(move |request| {
        let body = match request.path.rsplit('/').next()? {
            "token" | "security-credentials" => "role".to_owned(),
            "role" => json.to_string(),
            "container" if request.headers["authorization"] == "proof" => json.to_string(),
            "sts" if request.query["WebIdentityToken"] == "proof" => xml.clone(),
            _ if request.headers["x-amz-security-token"] == token => return None,
            _ => return Some(Response::error(400, "ExpiredToken", "")),
        };
        Some(Response::new(200, body))
    });
}

#[tokio::test]
async fn the_keys_of_roles_are_renewed_when_they_expire() {
    let mock = Mock::on_loopback();
    let proof = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&proof, "proof").unwrap();
    let (url, proof) = (&mock.endpoint, proof.path().display());
    for variables in [
        format!("AWS_EC2_METADATA_SERVICE_ENDPOINT={url}/"),
        format!("AWS_CONTAINER_CREDENTIALS_FULL_URI={url}/role"),
        format!(
            "AWS_CONTAINER_CREDENTIALS_FULL_URI={url}/container AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE={proof}"
        ),
        format!("AWS_ENDPOINT_URL_STS={url}/sts AWS_ROLE_ARN=arn AWS_WEB_IDENTITY_TOKEN_FILE={proof}"),
    ] {
        let value = |name: &str| {
            variables
                .split(' ')
                .find_map(|pair| Some(pair.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
        };
        let stored = serde_json::to_vec(&Credentials::named(&value, false).unwrap()).unwrap();
        issue(&mock, "first", 0);
        let bucket = open_with(&mock, serde_json::from_slice(&stored).unwrap())
            .await
            .expect(&variables);
        issue(&mock, "second", 1);
        bucket.probe().await.expect(&variables);
        let before = mock.requests().len();
        bucket.probe().await.expect(&variables);
        assert_eq!(mock.requests().len(), before + 2, "a valid key is used again");
    }
}
