//! Signs and verifies JSON Web Tokens with `jsonwebtoken`, but without reading the system's clock.

pub use jsonwebtoken::errors::Error;
pub use jsonwebtoken::jwk::Jwk;
pub use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, decode_header};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Returns a signed token.
///
/// # Errors
/// When the key is malformed, or doesn't fit the header's algorithm.
pub fn sign(header: &Header, claims: &impl Serialize, key: &EncodingKey) -> Result<String, Error> {
    jsonwebtoken::encode(header, claims, key)
}

/// Returns the claims of a token that `key` has signed with `algorithm`.
///
/// The caller must check the issuer, the audience and the lifetime. `jsonwebtoken` would read the system's
/// clock, which simulations can't set.
///
/// # Errors
/// When the token is malformed, or has another algorithm or a wrong signature.
pub fn verify<T: DeserializeOwned>(token: &str, key: &DecodingKey, algorithm: Algorithm) -> Result<T, Error> {
    let mut validation = jsonwebtoken::Validation::new(algorithm);
    validation.validate_exp = false;
    validation.validate_nbf = false;
    validation.validate_aud = false;
    validation.required_spec_claims.clear();
    Ok(jsonwebtoken::decode(token, key, &validation)?.claims)
}

#[cfg(test)]
mod tests;
