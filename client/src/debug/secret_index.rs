//! Finds the content of Secrets in a text. It keeps only hashes, and a bounded number of them.

use anyhow::ensure;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::core::v1::Secret;
use regex::Regex;
use std::collections::HashMap;
use std::hash::BuildHasher as _;
use std::ops::Range;

/// Values shorter than this aren't masked, because they would match unrelated text.
const SHORTEST: usize = 6;
/// Longer values are split into pieces, so that an excerpt is found too.
const PIECE: usize = 64;
/// So many pieces take 35 MB. They cover about 40 MB of distinct text.
const MAX_PIECES: usize = 1_800_000;
const SLOT_BITS: u32 = 20;
/// Of base64 beyond this length, such as a Helm release, only the beginning is indexed.
/// The mask removes any long run of base64.
const PACKED_BYTES: usize = 4096;
const PACKED_HEAD: usize = 4 * PIECE;
/// The parts of a file that are secret by themselves: the value of a key whose name says so, a URL's
/// password, and a word that mixes letters and digits.
const PARTS: [&str; 3] = [
    r#"(?i-u:pass(?:word|wd|phrase)?|pwd?|token|secret|credentials?|key|auth)["']?[ \t]*[ :=>][ \t]*(?:"((?:[^"\\\n]|\\.)+)"|'([^'\n]+)'|([^\s"',;&<]+))"#,
    r#"://[^\s"/:@]*:([^\s"]+)@"#,
    r"([A-Za-z0-9_+-]*(?:[A-Za-z][0-9]+[A-Za-z]|[A-Za-z]{6}[0-9])[A-Za-z0-9_+-]*)",
];
/// For each type of Secret, the data keys whose values are public and so aren't masked.
const PUBLIC: &[(&str, &[&str])] = &[
    ("kubernetes.io/service-account-token", &["ca.crt", "namespace"]),
    ("kubernetes.io/tls", &["tls.crt", "ca.crt"]),
    (
        "bootstrap.kubernetes.io/token",
        &[
            "token-id",
            "description",
            "expiration",
            "auth-extra-groups",
            "usage-bootstrap-authentication",
            "usage-bootstrap-signing",
        ],
    ),
];

pub struct SecretIndex {
    /// For each [`slot`], a bit for each length of a piece that begins so.
    lengths: Vec<u64>,
    /// The place in `names` by the hash of a piece.
    pieces: HashMap<u64, usize>,
    names: Vec<String>,
    parts: Vec<Regex>,
}

impl SecretIndex {
    pub fn new() -> anyhow::Result<Self> {
        Ok(Self {
            lengths: vec![0; 1 << SLOT_BITS],
            pieces: HashMap::new(),
            names: Vec::new(),
            parts: PARTS.into_iter().map(Regex::new).collect::<Result<_, _>>()?,
        })
    }

    /// # Errors
    /// When the index is full.
    pub fn add(&mut self, secret: &Secret) -> anyhow::Result<()> {
        let [namespace, name] = [&secret.metadata.namespace, &secret.metadata.name]
            .map(|name| name.as_deref().unwrap_or_default());
        self.names.push(format!("(content of Secret {namespace}/{name})"));
        let public = PUBLIC
            .iter()
            .find(|(kind, _)| Some(*kind) == secret.type_.as_deref());
        for (key, value) in secret.data.iter().flatten() {
            if !public.is_some_and(|(_, keys)| keys.contains(&key.as_str())) {
                self.add_value(&value.0)?;
            }
        }
        Ok(())
    }

    /// Indexes the value in base64, and its lines and their secret parts with and without JSON's escapes.
    fn add_value(&mut self, value: &[u8]) -> anyhow::Result<()> {
        self.insert(head_if_packed(
            &STANDARD.encode(&value[..value.len().min(PACKED_BYTES)]),
        ))?;
        for line in str::from_utf8(value).unwrap_or_default().lines() {
            let line = head_if_packed(line.trim());
            let parts = self.parts.iter().flat_map(|pattern| pattern.captures_iter(line));
            let parts = parts.filter_map(|found| Some(found.iter().flatten().nth(1)?.as_str()));
            for text in parts.chain([line]).collect::<Vec<_>>() {
                self.insert(text)?;
                if text.contains(['"', '\\', '\t']) {
                    let escaped = serde_json::Value::from(text).to_string();
                    self.insert(&escaped[1..escaped.len() - 1])?;
                    self.insert(&serde_json::from_str::<String>(&format!("\"{text}\"")).unwrap_or_default())?;
                }
            }
        }
        Ok(())
    }

    fn insert(&mut self, text: &str) -> anyhow::Result<()> {
        let length = text.len().min(PIECE);
        if length < SHORTEST {
            return Ok(());
        }
        for start in (0..text.len()).step_by(PIECE) {
            ensure!(
                self.pieces.len() < MAX_PIECES,
                "the Secrets are too large to search for"
            );
            // The last piece overlaps the one before it.
            let piece = &text.as_bytes()[start.min(text.len() - length)..][..length];
            self.lengths[slot(piece)] |= 1 << (length - 1);
            let hash = self.pieces.hasher().hash_one(piece);
            self.pieces.entry(hash).or_insert(self.names.len() - 1);
        }
        Ok(())
    }

    /// Returns the longest piece that begins at each byte, with the text that replaces it.
    pub fn find(&self, text: &[u8]) -> Vec<(Range<usize>, &str)> {
        let longest_at = |start: usize| {
            let mut lengths = self.lengths[slot(&text[start..])];
            while let Some(bit) = lengths.checked_ilog2() {
                lengths ^= 1 << bit;
                let range = start..start + bit as usize + 1;
                if let Some(piece) = text.get(range.clone())
                    && let Some(name) = self.pieces.get(&self.pieces.hasher().hash_one(piece))
                {
                    return Some((range, self.names[*name].as_str()));
                }
            }
            None
        };
        (0..text.len().saturating_sub(SHORTEST - 1))
            .filter_map(longest_at)
            .collect()
    }
}

/// Hashes the first bytes of a text by Fibonacci hashing.
fn slot(text: &[u8]) -> usize {
    let mut first = [0; 8];
    first[..SHORTEST].copy_from_slice(&text[..SHORTEST]);
    (u64::from_le_bytes(first).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - SLOT_BITS)) as usize
}

fn head_if_packed(text: &str) -> &str {
    if text.len() > PACKED_BYTES && STANDARD.decode(text).is_ok() {
        &text[..PACKED_HEAD]
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::ByteString;

    #[test]
    fn a_helm_release_takes_only_a_few_pieces() {
        let release = STANDARD.encode((0..40_000u32).flat_map(u32::to_le_bytes).collect::<Vec<_>>());
        let secret = Secret {
            data: Some([("release".to_owned(), ByteString(release.clone().into()))].into()),
            ..Secret::default()
        };
        let mut index = SecretIndex::new().unwrap();
        index.add(&secret).unwrap();
        assert!(index.pieces.len() < 32);
        assert_eq!(index.find(&release.as_bytes()[..100])[0].0, 0..PIECE);
    }
}
