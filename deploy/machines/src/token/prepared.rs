//! Tokens that are made before their cluster exists, so that its machines can boot together.
//!
//! Such a token can't contain the hash of the CA. It has a random key in that place. `init` uses the key to
//! compute an HMAC of the CA's hash, and puts it into the API server's certificate as a DNS name. So a
//! joining machine still verifies the CA before it sends a secret, and needs no anonymous request for that.

use super::{ALPHABET, AUTHORITY, Token};
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;
use support::Random;

/// The domain of the proofs. RFC 2606 reserves `.invalid`, so no machine has such a name.
const DOMAIN: &str = ".token.trireme.invalid";
/// 192 bits, which fit into a DNS label.
const PROOF_BYTES: usize = 24;

impl Token {
    pub fn prepare(random: &Random, is_for_servers: bool) -> Self {
        Self::new(random, random.characters(ALPHABET, AUTHORITY), is_for_servers)
    }

    /// Returns the DNS name that proves to this token's holders that the CA with this hash is
    /// their cluster's.
    pub fn proof(&self, authority_hash: &str) -> String {
        let key = format!("{}.{}", self.secret, self.authority);
        let mut mac = Hmac::<Sha256>::new_from_slice(key.as_bytes()).expect("HMAC takes a key of any length");
        mac.update(authority_hash.as_bytes());
        hex::encode(&mac.finalize().into_bytes()[..PROOF_BYTES]) + DOMAIN
    }
}

/// Whether a certificate's name is the proof for some token.
pub fn is_proof(name: &str) -> bool {
    name.ends_with(DOMAIN)
}
