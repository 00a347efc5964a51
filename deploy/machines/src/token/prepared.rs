//! Tokens that are made before their cluster exists, so that its machines can boot together.
//!
//! Such a token can't contain the hash of the CA. `init` puts a proof of that hash into the API server's certificate,
//! as a DNS name. So a joining machine still verifies the CA before it sends a secret, and needs no anonymous request
//! for that.
//!
//! - A token for servers has a random key in the hash's place, and its proof is an HMAC. Its holders could forge
//!   that, but they get the CA's key anyway.
//! - A token for nodes that is derived from one for servers has a public key there, and its proof is a signature.

use super::{ALPHABET, AUTHORITY, Token};
use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::{Digest as _, Sha256};
use support::Random;

/// The domain of the proofs. RFC 2606 reserves `.invalid`, so no machine has such a name.
const DOMAIN: &str = ".token.trireme.invalid";
/// 192 bits, which fit into a DNS label.
const PROOF_BYTES: usize = 24;

impl Token {
    pub fn prepare(random: &Random, is_for_servers: bool) -> Self {
        Self::new(random, random.characters(ALPHABET, AUTHORITY), is_for_servers)
    }

    /// Returns a token for nodes whose proof only the holders of this token can make, if this is one for servers.
    pub fn derive_for_nodes(&self, random: &Random) -> Option<Self> {
        Some(Self::new(random, hex::encode(self.signer()?.public_key()), false))
    }

    /// Returns the DNS name that proves to this token's holders that the CA with this hash is their cluster's.
    /// Returns `None` if that needs a token for servers which isn't among `all`.
    pub fn proof(&self, authority_hash: &str, all: &[Self]) -> Option<String> {
        if self.has_shared_key() {
            return Some(self.shared_proof(authority_hash));
        }
        let mut signers = all.iter().filter_map(Self::signer);
        let signer = signers.find(|signer| hex::encode(signer.public_key()) == self.authority)?;
        let signature = signer.sign(authority_hash.as_bytes());
        Some(
            signature
                .as_ref()
                .chunks(PROOF_BYTES)
                .map(hex::encode)
                .collect::<Vec<_>>()
                .join(".")
                + DOMAIN,
        )
    }

    /// Whether `name` is this token's [proof](Self::proof) for the CA with this hash.
    pub fn accepts(&self, name: &str, authority_hash: &str) -> bool {
        if self.has_shared_key() {
            return name == self.shared_proof(authority_hash);
        }
        let signature = name
            .strip_suffix(DOMAIN)
            .and_then(|labels| hex::decode(labels.replace('.', "")).ok());
        signature
            .zip(hex::decode(&self.authority).ok())
            .is_some_and(|(signature, key)| {
                let key = UnparsedPublicKey::new(&ED25519, key);
                key.verify(authority_hash.as_bytes(), &signature).is_ok()
            })
    }

    /// The hash of a CA and a public key are hexadecimal. They are no secrets, so they must not count as keys.
    fn has_shared_key(&self) -> bool {
        !self.authority.bytes().all(|byte| byte.is_ascii_hexdigit())
    }

    fn shared_proof(&self, authority_hash: &str) -> String {
        let key = format!("{}.{}", self.secret, self.authority);
        let mut mac = Hmac::<Sha256>::new_from_slice(key.as_bytes()).expect("HMAC takes a key of any length");
        mac.update(authority_hash.as_bytes());
        hex::encode(&mac.finalize().into_bytes()[..PROOF_BYTES]) + DOMAIN
    }

    fn signer(&self) -> Option<Ed25519KeyPair> {
        let seed = Sha256::digest(format!("proofs for nodes.{}", self.key.as_ref()?));
        Ed25519KeyPair::from_seed_unchecked(&seed).ok()
    }
}

/// Whether a certificate's name is the proof for some token.
pub fn is_proof(name: &str) -> bool {
    name.ends_with(DOMAIN)
}

#[cfg(test)]
mod tests {
    use super::{Random, Token};

    #[test]
    fn a_node_cannot_prove_a_ca_to_the_other_holders_of_its_token() {
        let random = Random::seeded(1);
        let for_servers = Token::prepare(&random, true);
        let for_nodes = for_servers.derive_for_nodes(&random).unwrap();
        assert_eq!(for_nodes.text().parse::<Token>().unwrap(), for_nodes);
        let proof = for_nodes.proof("ours", &[for_servers]).unwrap();
        assert!(for_nodes.accepts(&proof, "ours") && !for_nodes.accepts(&proof, "theirs"));
        assert!(proof.len() <= 253 && proof.split('.').all(|label| label.len() <= 63));

        // A token from a running cluster has the hash of its CA.
        for token in [for_nodes, Token::new(&random, "ab".repeat(32), false)] {
            assert_eq!(
                token.proof("theirs", &[token.clone(), Token::prepare(&random, true)]),
                None
            );
            assert!(!token.accepts(&token.shared_proof("theirs"), "theirs"));
        }
    }
}
