//! The files with a cluster's keys.

/// Files that all servers of a cluster share.
pub const SHARED: [&str; 7] = [
    "ca.crt",
    "ca.key",
    "store-ca.crt",
    "store-ca.key",
    "sa.key",
    "sa.pub",
    ENCRYPTION_KEY,
];
/// Files for an external store: the CA's certificate, the client certificate and its key.
pub const EXTERNAL: [&str; 3] = [
    "external-store-ca.crt",
    "external-store.crt",
    "external-store.key",
];
/// The CA certificate, cross-signed by the previous CA, so that clients that only know the previous CA still
/// trust the API server.
pub const VOUCHED: &str = "ca-vouched.crt";
/// File with the keys that encrypt Secrets in the store: one hex-encoded key per line.
pub const ENCRYPTION_KEY: &str = "encryption.key";
/// Key length for AES-256.
pub const ENCRYPTION_KEY_BYTES: usize = 32;

/// Parses the text of an [`ENCRYPTION_KEY`] file.
pub fn parse_encryption_keys(text: &str) -> anyhow::Result<Vec<[u8; ENCRYPTION_KEY_BYTES]>> {
    let key = |line: &str| {
        let mut key = [0; ENCRYPTION_KEY_BYTES];
        hex::decode_to_slice(line, &mut key)?;
        Ok(key)
    };
    text.split_whitespace().map(key).collect()
}
