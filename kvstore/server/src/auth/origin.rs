//! The credentials that a request carries.

use std::sync::Arc;
use tonic::Request;
use trireme_tls::PeerIdentity;

/// The metadata keys that can carry a token: etcd's own, and HTTP's.
const TOKEN: [&str; 2] = ["token", "authorization"];
/// The metadata key that marks calls of the JSON gateway.
/// For these, the connection's certificate doesn't identify a user.
const GATEWAY: &str = "grpcgateway-accept";

/// The unverified credentials of a request. It doesn't implement `Debug`, so that tokens aren't logged.
#[derive(Clone, Default)]
pub struct Origin {
    pub token: Option<String>,
    /// The verified client certificate of the connection.
    pub certificate: Option<Arc<PeerIdentity>>,
}

impl Origin {
    pub fn from_request<T>(request: &Request<T>) -> Self {
        let metadata = request.metadata();
        let token = TOKEN.iter().find_map(|key| metadata.get(*key)).map(|value| {
            // A value that isn't text can't be a valid token.
            let text = value.to_str().unwrap_or_default();
            text.strip_prefix("Bearer ").unwrap_or(text).to_owned()
        });
        let certificate = if metadata.contains_key(GATEWAY) {
            None
        } else {
            request.extensions().get::<Arc<PeerIdentity>>().cloned()
        };
        Self { token, certificate }
    }
}

#[cfg(test)]
mod tests {
    use super::Origin;
    use std::sync::Arc;
    use tonic::Request;
    use trireme_tls::PeerIdentity;

    #[test]
    fn a_token_comes_in_either_of_two_fields_and_the_gateway_lends_no_certificate() {
        for (key, value) in [
            ("token", "abc.1"),
            ("authorization", "abc.1"),
            ("authorization", "Bearer abc.1"),
        ] {
            let mut request = Request::new(());
            request
                .metadata_mut()
                .insert(key, value.parse().expect("metadata"));
            assert_eq!(Origin::from_request(&request).token.as_deref(), Some("abc.1"));
        }
        let mut request = Request::new(());
        request.extensions_mut().insert(Arc::new(PeerIdentity {
            common_name: "alice".to_owned(),
            organizations: Vec::new(),
            uids: Vec::new(),
            fingerprint: String::new(),
            serial: String::new(),
            issued_at: jiff::Timestamp::MIN,
            valid_from: jiff::Timestamp::MIN,
            expires_at: jiff::Timestamp::MAX,
        }));
        assert!(Origin::from_request(&request).certificate.is_some());
        request
            .metadata_mut()
            .insert("grpcgateway-accept", "*/*".parse().expect("metadata"));
        assert!(Origin::from_request(&request).certificate.is_none());
    }
}
