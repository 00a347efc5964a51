//! Checks and escapes user-supplied object names for use in URL paths.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b':');

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid resource name: may not be '.' or '..', or contain '/' or '%'")]
pub struct InvalidName;

/// Returns a name that an object can have. Pass this to `kube`, which escapes names itself.
/// Source: `IsValidPathSegmentName` (1.36).
///
/// # Errors
/// Fails if the name is `.` or `..`, or contains `/` or `%`.
pub fn valid_name(name: &str) -> Result<&str, InvalidName> {
    if matches!(name, "." | "..") || name.contains(['/', '%']) {
        return Err(InvalidName);
    }
    Ok(name)
}

/// Percent-encodes a name for a path that `kube` doesn't build. Unescaped, it could address
/// another object, or turn the request into a watch that blocks its worker.
///
/// # Errors
/// As [`valid_name`].
pub fn path_segment(name: &str) -> Result<String, InvalidName> {
    Ok(utf8_percent_encode(valid_name(name)?, ESCAPED).to_string())
}

#[cfg(test)]
mod tests {
    use super::{InvalidName, path_segment, valid_name};

    #[test]
    fn kube_escapes_a_valid_name_once() {
        for (name, path) in [
            ("alice@corp", "alice@corp"),
            ("é ?watch=1#", "%C3%A9%20%3Fwatch=1%23"),
        ] {
            let request =
                kube::core::Request::new("/roles").get(valid_name(name).unwrap(), &Default::default());
            assert_eq!(request.unwrap().uri(), format!("/roles/{path}").as_str());
        }
    }

    #[test]
    fn a_name_can_not_change_the_request() {
        assert_eq!(path_segment("system:web-1.a").unwrap(), "system:web-1.a");
        assert_eq!(path_segment("?watch=1#").unwrap(), "%3Fwatch%3D1%23");
        for name in ["..", "web/log", "web%2Flog"] {
            assert_eq!(path_segment(name), Err(InvalidName));
        }
    }
}
