//! `openssl.json` has keys that protect nothing, and a token for each algorithm that OpenSSL signed with them.

use crate::{Algorithm, DecodingKey, EncodingKey, Header, sign, verify};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::Jwk;
use serde_json::{Value, json};
use std::collections::BTreeMap;

struct Sample {
    algorithm: Algorithm,
    private: EncodingKey,
    public: DecodingKey,
    token: String,
}

fn samples() -> Vec<Sample> {
    #[derive(serde::Deserialize)]
    struct Key {
        private: String,
        public: Jwk,
        tokens: BTreeMap<String, String>,
    }
    let keys: Vec<Key> = serde_json::from_str(include_str!("openssl.json")).unwrap();
    let mut samples = Vec::new();
    for key in keys {
        let private = URL_SAFE_NO_PAD.decode(&key.private).unwrap();
        samples.extend(key.tokens.into_iter().map(|(name, token)| Sample {
            algorithm: name.parse().unwrap(),
            private: match &name[..2] {
                "HS" => EncodingKey::from_secret(&private).unwrap(),
                "ES" => EncodingKey::from_ec_der(&private),
                "Ed" => EncodingKey::from_ed_der(&private),
                _ => EncodingKey::from_rsa_der(&private),
            },
            public: DecodingKey::from_jwk(&key.public).unwrap(),
            token,
        }));
    }
    assert_eq!(samples.len(), 12);
    samples
}

fn claims() -> Value {
    json!({"sub": "ada", "aud": ["other"], "exp": 1})
}

#[test]
fn a_token_of_openssl_is_valid_only_with_its_key_and_algorithm() {
    let samples = samples();
    for signed in &samples {
        for other in &samples {
            let verified = verify::<Value>(&signed.token, &other.public, other.algorithm);
            let expected = (signed.algorithm == other.algorithm).then(claims);
            assert_eq!(
                verified.ok(),
                expected,
                "{:?}, {:?}",
                signed.algorithm,
                other.algorithm
            );
        }
    }
}

#[test]
fn a_signed_token_is_valid_until_a_part_of_it_changes() {
    for sample in samples() {
        let verified = |token: &str| verify::<Value>(token, &sample.public, sample.algorithm).ok();
        let token = sign(&Header::new(sample.algorithm), &claims(), &sample.private).unwrap();
        assert_eq!(verified(&token), Some(claims()), "{:?}", sample.algorithm);

        let [header, payload, signature] = token.split('.').collect::<Vec<_>>()[..] else {
            panic!("{token} hasn't three parts");
        };
        let other_payload = URL_SAFE_NO_PAD.encode(r#"{"sub":"root"}"#);
        let (_, other_signature) = sample.token.rsplit_once('.').unwrap();
        for changed in [
            [header, &other_payload, signature],
            [header, payload, other_signature],
            [header, payload, ""],
        ] {
            assert_eq!(verified(&changed.join(".")), None, "{changed:?}");
        }
    }
}

#[test]
fn a_public_key_is_no_secret_for_an_hmac() {
    let sample = samples()
        .into_iter()
        .find(|it| it.algorithm == Algorithm::ES256)
        .unwrap();
    let secret = EncodingKey::from_secret(sample.public.try_get_as_bytes().unwrap()).unwrap();
    let forged = sign(&Header::new(Algorithm::HS256), &claims(), &secret).unwrap();
    assert!(verify::<Value>(&forged, &sample.public, Algorithm::HS256).is_err());
}
