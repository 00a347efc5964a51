//! The keys beside this file were made by OpenSSL, in PKCS#1 and SEC1, and protect nothing.

use super::{Claims, PrivateClaims, TokenKeys};
use crate::config::{ServiceAccountConfig, TokenSettings};
use crate::private_key::{KeyError, private_key, token_key};
use jsontree::json;
use jwt::decode_header;
use std::sync::Arc;

const RSA: &str = include_str!("rsa.pem");
const P256: &str = include_str!("p256.pem");
const P384: &str = include_str!("p384.pem");
const P521: &str = include_str!("p521.pem");

fn keys(pem: &str, issuer: &str) -> TokenKeys {
    let config = ServiceAccountConfig {
        signing_key_pem: pem.to_owned(),
        issuer: issuer.to_owned(),
    };
    TokenKeys::new(&config).expect("keys")
}

fn token(keys: &TokenKeys) -> String {
    let claims = Claims {
        aud: keys.audiences().to_vec(),
        exp: 2000,
        iat: 1000,
        iss: keys.issuer().to_owned(),
        jti: None,
        private: PrivateClaims::default(),
        nbf: 1000,
        sub: "system:serviceaccount:ns:sa".to_owned(),
    };
    keys.sign(&claims).expect("a token")
}

#[test]
fn a_token_is_good_until_it_expires_and_only_for_its_own_key() {
    let ours = keys(P256, "a");
    let token = token(&ours);
    assert_eq!(
        ours.verify(&token, 1999).expect("valid").sub,
        "system:serviceaccount:ns:sa"
    );
    assert!(ours.verify(&token, 2000).is_err());
    assert!(ours.verify(&token, 900).is_err());
    let other = trireme_tls::generate_key().expect("a key").serialize_pem();
    assert!(keys(&other, "a").verify(&token, 1500).is_err());
}

/// The ids are the output of `openssl pkey -pubout -outform der | openssl dgst -sha256 -binary |
/// basenc --base64url`.
#[test]
fn each_kind_of_key_signs_under_upstreams_id_in_each_format() {
    for (pem, algorithm, id) in [
        (RSA, "RS256", "Xc-B9YRttjtZEody-AyzzYQ3TGsBfRBNQLk-xs2USzY"),
        (P256, "ES256", "oWfRbSCuA-5x_h9-RnKqBHorwcdg7JRAo6IHjAFX3fE"),
        (P384, "ES384", "QMO9C6QjbeN-5fmYX_hn3BYeKGH5yutqfd7FI-x2olo"),
    ] {
        let pkcs8 = private_key(pem).expect(algorithm).serialize_pem();
        let token = token(&keys(pem, "a"));
        let keys = keys(&pkcs8, "a");
        keys.verify(&token, 1500).expect(algorithm);
        let header = decode_header(&token).expect("a header");
        assert_eq!(json!(header), json!({"alg": algorithm, "kid": id}));
        let published = &keys.jwks()["keys"][0];
        assert_eq!([&published["alg"], &published["kid"]], [algorithm, id]);
    }
}

#[test]
fn one_file_holds_several_keys_that_verify() {
    let mut ours = keys(P256, "a");
    let file = private_key(RSA).expect("a key").public_key_pem() + P384 + P256;
    ours.trust(&file).expect("keys");
    for pem in [RSA, P384] {
        ours.verify(&token(&keys(pem, "a")), 1500).expect("valid");
    }
    let discovery = ours.openid_configuration("host:1");
    assert_eq!(
        discovery["id_token_signing_alg_values_supported"],
        json!(["ES256", "ES384", "RS256"])
    );
    assert_eq!(ours.keys.len(), 3);
}

#[test]
fn keys_that_cannot_be_used_are_refused() {
    assert_eq!(token_key(P521).err(), Some(KeyError::Unsupported));
    assert!(private_key(P521).is_ok(), "a CA may have it");
    assert_eq!(private_key("no key").err(), Some(KeyError::Missing));
    let encrypted = P521.replace("EC PRIVATE", "ENCRYPTED PRIVATE");
    assert_eq!(private_key(&encrypted).err(), Some(KeyError::Encrypted));
    assert_eq!(keys(P256, "a").trust(P521), Err(KeyError::Unsupported));
    assert_eq!(keys(P256, "a").trust("no key"), Err(KeyError::Missing));
}

#[test]
fn tokens_with_the_key_id_of_earlier_releases_stay_valid() {
    let id = "23bFFW2pF8lO9uKVB1gKpqLVj8-5f1rLNlBu74PQkJU";
    let mut earlier = keys(P256, "a");
    earlier.header.kid = Some(id.to_owned());
    let ours = keys(P256, "a");
    ours.verify(&token(&earlier), 1500).expect("valid");
    assert_eq!(ours.jwks()["keys"][1]["kid"], id);
}

#[test]
fn all_issuers_are_accepted_and_are_the_default_audiences() {
    let mut ours = keys(P256, "new");
    ours.configure(TokenSettings {
        more_issuers: vec!["old".to_owned()],
        ..TokenSettings::default()
    });
    assert_eq!(
        (ours.issuer(), ours.audiences().join(",").as_str()),
        ("new", "new,old")
    );
    ours.verify(&token(&keys(P256, "old")), 1500).expect("valid");
    assert!(ours.verify(&token(&keys(P256, "other")), 1500).is_err());
}

#[test]
fn a_verified_token_vouches_for_no_other() {
    let ours = keys(P256, "a");
    let good = token(&ours);
    assert!(ours.verify(&good, 1500).is_ok());
    let foreign = token(&keys(P384, "a"));
    let (signed, signature) = good.rsplit_once('.').expect("three parts");
    let (_, foreign_signature) = foreign.rsplit_once('.').expect("three parts");
    let other_claims = token(&keys(P256, "b"));
    let (other_claims, _) = other_claims.rsplit_once('.').expect("three parts");
    for forged in [
        format!("{signed}."),
        format!("{signed}.{foreign_signature}"),
        format!("{other_claims}.{signature}"),
    ] {
        for _ in 0..2 {
            assert!(ours.decode::<Claims>(&forged).is_err(), "{forged}");
            assert!(ours.verify(&forged, 1500).is_err(), "{forged}");
        }
    }
}

#[test]
fn only_small_claims_are_cached() {
    for (audiences, is_cached) in [
        (vec!["a".to_owned(); 8], true),
        (vec!["a".to_owned(); 9], false),
        (vec!["a".repeat(2048)], false),
    ] {
        let mut ours = keys(P256, "a");
        ours.audiences = audiences;
        let token = token(&ours);
        let first = ours.verify(&token, 1500).expect("valid");
        // Without keys, only the cache can accept the token.
        ours.keys.clear();
        let second = ours.verify(&token, 1500).expect("cached");
        assert_eq!(Arc::ptr_eq(&first, &second), is_cached);
    }
}

#[test]
fn a_cached_token_is_invalid_after_a_restart_without_its_key() {
    let token = token(&keys(P384, "a"));
    let mut before = keys(P256, "a");
    before.trust(P384).expect("a key");
    before.verify(&token, 1500).expect("valid");
    assert!(keys(P256, "a").verify(&token, 1500).is_err());
}
