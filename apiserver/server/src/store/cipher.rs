//! One encryption key, and the formats of the values that it encrypts.
//!
//! An encrypted value is `k8s:enc:PROVIDER:v1:NAME:`, a random nonce, and the ciphertext. Follows
//! apiserver/pkg/storage/value/encrypt/{aes,secretbox} (Kubernetes 1.36).

use aes_gcm::aead::array::typenum::Unsigned as _;
use aes_gcm::aead::consts::U12;
use aes_gcm::aead::{Aead, Payload};
use aes_gcm::aes::cipher::block_padding::Pkcs7;
use aes_gcm::aes::cipher::{
    BlockCipherDecrypt, BlockCipherEncrypt, BlockModeDecrypt as _, BlockModeEncrypt as _, InnerIvInit as _,
};
use aes_gcm::aes::{Aes128, Aes192, Aes256};
use aes_gcm::{AesGcm, KeyInit as _};
use crypto_secretbox::aead::Aead as _;
use crypto_secretbox::{KeyInit as _, XSalsa20Poly1305};
use std::sync::Arc;
use support::Random;

/// The start of every encrypted value.
pub(super) const ENCRYPTED: &[u8] = b"k8s:enc:";
const AES_BLOCK_BYTES: usize = 16;

/// An encryption provider of upstream that needs no external service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Algorithm {
    AesCbc,
    AesGcm,
    Secretbox,
}

impl Algorithm {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::AesCbc => "aescbc",
            Self::AesGcm => "aesgcm",
            Self::Secretbox => "secretbox",
        }
    }

    /// Describes the lengths that its keys may have.
    pub(super) fn key_lengths(self) -> &'static str {
        match self {
            Self::AesCbc | Self::AesGcm => "16, 24 or 32 bytes",
            Self::Secretbox => "32 bytes",
        }
    }
}

#[derive(Clone)]
pub(super) struct Key {
    prefix: Vec<u8>,
    cipher: Arc<dyn Cipher>,
}

impl Key {
    /// Returns `None` if `secret` has a length that the algorithm doesn't take.
    pub(super) fn new(algorithm: Algorithm, name: &str, secret: &[u8]) -> Option<Self> {
        let cipher: Arc<dyn Cipher> = match (algorithm, secret.len()) {
            (Algorithm::AesCbc, 16) => Arc::new(Cbc(Aes128::new_from_slice(secret).ok()?)),
            (Algorithm::AesCbc, 24) => Arc::new(Cbc(Aes192::new_from_slice(secret).ok()?)),
            (Algorithm::AesCbc, 32) => Arc::new(Cbc(Aes256::new_from_slice(secret).ok()?)),
            (Algorithm::AesGcm, 16) => Arc::new(Gcm(AesGcm::<Aes128, U12>::new_from_slice(secret).ok()?)),
            (Algorithm::AesGcm, 24) => Arc::new(Gcm(AesGcm::<Aes192, U12>::new_from_slice(secret).ok()?)),
            (Algorithm::AesGcm, 32) => Arc::new(Gcm(AesGcm::<Aes256, U12>::new_from_slice(secret).ok()?)),
            (Algorithm::Secretbox, 32) => Arc::new(Secretbox(XSalsa20Poly1305::new(secret.into()))),
            _ => return None,
        };
        let prefix = [ENCRYPTED, format!("{}:v1:{name}:", algorithm.name()).as_bytes()].concat();
        Some(Self { prefix, cipher })
    }

    /// Encrypts the value of `store_key`.
    pub(super) fn encrypt(&self, store_key: &[u8], value: &[u8], random: &Random) -> Vec<u8> {
        let mut nonce = vec![0; self.cipher.nonce_bytes()];
        random.fill(&mut nonce);
        let ciphertext = self.cipher.encrypt(&nonce, store_key, value);
        [&self.prefix[..], &nonce, &ciphertext].concat()
    }

    /// Returns `None` if this key didn't encrypt the value, or the value is corrupt.
    pub(super) fn decrypt(&self, store_key: &[u8], value: &[u8]) -> Option<Vec<u8>> {
        let value = value.strip_prefix(&self.prefix[..])?;
        let (nonce, ciphertext) = value.split_at_checked(self.cipher.nonce_bytes())?;
        self.cipher.decrypt(nonce, store_key, ciphertext)
    }
}

trait Cipher: Send + Sync {
    fn nonce_bytes(&self) -> usize;

    fn encrypt(&self, nonce: &[u8], store_key: &[u8], plaintext: &[u8]) -> Vec<u8>;

    fn decrypt(&self, nonce: &[u8], store_key: &[u8], ciphertext: &[u8]) -> Option<Vec<u8>>;
}

/// AES-GCM. The store key is the additional data, so a value that is copied to another key can't
/// be decrypted.
struct Gcm<A>(A);

impl<A: Aead + Send + Sync> Cipher for Gcm<A> {
    fn nonce_bytes(&self) -> usize {
        A::NonceSize::USIZE
    }

    fn encrypt(&self, nonce: &[u8], aad: &[u8], msg: &[u8]) -> Vec<u8> {
        let nonce = nonce.try_into().expect("the nonce has `nonce_bytes`");
        let ciphertext = self.0.encrypt(nonce, Payload { msg, aad });
        ciphertext.expect("AES-GCM fails only beyond 64 GiB")
    }

    fn decrypt(&self, nonce: &[u8], aad: &[u8], msg: &[u8]) -> Option<Vec<u8>> {
        self.0.decrypt(nonce.try_into().ok()?, Payload { msg, aad }).ok()
    }
}

/// AES-CBC with PKCS#7 padding. It doesn't authenticate the value.
struct Cbc<A>(A);

impl<A: BlockCipherEncrypt + BlockCipherDecrypt + Clone + Send + Sync> Cipher for Cbc<A> {
    fn nonce_bytes(&self) -> usize {
        AES_BLOCK_BYTES
    }

    fn encrypt(&self, nonce: &[u8], _: &[u8], plaintext: &[u8]) -> Vec<u8> {
        let nonce = nonce.try_into().expect("the nonce has `nonce_bytes`");
        cbc::Encryptor::inner_iv_init(self.0.clone(), nonce).encrypt_padded_vec::<Pkcs7>(plaintext)
    }

    fn decrypt(&self, nonce: &[u8], _: &[u8], ciphertext: &[u8]) -> Option<Vec<u8>> {
        let decryptor = cbc::Decryptor::inner_iv_init(self.0.clone(), nonce.try_into().ok()?);
        let plaintext = decryptor.decrypt_padded_vec::<Pkcs7>(ciphertext).ok()?;
        // A wrong key gives valid padding once in 256 tries, so the start of the object is checked too.
        (plaintext.starts_with(b"{\"") || kubeschema::protobuf::is_protobuf(&plaintext)).then_some(plaintext)
    }
}

/// NaCl's secretbox: XSalsa20 with Poly1305.
struct Secretbox(XSalsa20Poly1305);

impl Cipher for Secretbox {
    fn nonce_bytes(&self) -> usize {
        XSalsa20Poly1305::NONCE_SIZE
    }

    fn encrypt(&self, nonce: &[u8], _: &[u8], plaintext: &[u8]) -> Vec<u8> {
        let ciphertext = self.0.encrypt(nonce.into(), plaintext);
        ciphertext.expect("secretbox fails only with additional data")
    }

    fn decrypt(&self, nonce: &[u8], _: &[u8], ciphertext: &[u8]) -> Option<Vec<u8>> {
        self.0.decrypt(nonce.into(), ciphertext).ok()
    }
}
