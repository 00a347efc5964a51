//! Checks the name of an image. Follows `ParseNormalizedNamed` in `github.com/distribution/reference`.

const MAX_PATH: usize = 255;
const MAX_TAG: usize = 128;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ImageNameError {
    #[error("invalid reference format: repository name ({0}) must be lowercase")]
    Uppercase(String),
    #[error("invalid repository name ({0}), cannot specify 64-byte hexadecimal strings")]
    BareId(String),
    #[error("invalid reference format")]
    Format,
    #[error("repository name must not be more than {MAX_PATH} characters")]
    TooLong,
    #[error("unsupported digest algorithm")]
    DigestAlgorithm,
    #[error("invalid checksum digest length")]
    DigestLength,
    #[error("invalid checksum digest format")]
    DigestFormat,
}

/// Returns the name, with the tag `latest` if it has neither a tag nor a digest.
///
/// # Errors
/// When no registry could have an image of this name.
pub fn with_default_tag(image: &str) -> Result<String, ImageNameError> {
    if image.len() == 64 && is_lower_hex(image) {
        return Err(ImageNameError::BareId(image.to_owned()));
    }
    let is_host = |first: &str| first == "localhost" || first.contains(['.', ':']) || has_uppercase(first);
    let split = image.split_once('/').filter(|(first, _)| is_host(first));
    let (host, rest) = split.unwrap_or(("docker.io", image));
    let is_official = matches!(host, "docker.io" | "index.docker.io") && !rest.contains('/');
    let rest = format!("{}{rest}", if is_official { "library/" } else { "" });
    let (name, digest) = split_off(&rest, '@');
    let (path, tag) = split_off(name, ':');
    if has_uppercase(path) {
        return Err(ImageNameError::Uppercase(path.to_owned()));
    }
    let is_valid = (is_registry(host) || is_component(host))
        && path.split('/').all(is_component)
        && tag.is_none_or(is_tag);
    if !is_valid {
        return Err(ImageNameError::Format);
    }
    if path.len() > MAX_PATH {
        return Err(ImageNameError::TooLong);
    }
    digest.map_or(Ok(()), check_digest)?;
    Ok(format!("{image}{}", tag.or(digest).map_or(":latest", |_| "")))
}

fn split_off(text: &str, separator: char) -> (&str, Option<&str>) {
    text.split_once(separator)
        .map_or((text, None), |(head, tail)| (head, Some(tail)))
}

fn consists_of(text: &str, is_allowed: fn(char) -> bool) -> bool {
    !text.is_empty() && text.chars().all(is_allowed)
}

fn has_uppercase(text: &str) -> bool {
    text.contains(char::is_uppercase)
}

fn is_lower_hex(text: &str) -> bool {
    consists_of(text, |c| matches!(c, '0'..='9' | 'a'..='f'))
}

fn is_registry(address: &str) -> bool {
    let with_port = address
        .rsplit_once(':')
        .filter(|(_, port)| consists_of(port, |c| c.is_ascii_digit()));
    let host = with_port.map_or(address, |(host, _)| host);
    match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(ip) => consists_of(ip, |c| c.is_ascii_hexdigit() || c == ':'),
        None => host.split('.').all(|label| {
            consists_of(label, |c| c.is_ascii_alphanumeric() || c == '-') && label.trim_matches('-') == label
        }),
    }
}

fn is_component(text: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_separator = |gap: &str| matches!(gap, "." | "_" | "__") || gap.chars().all(|c| c == '-');
    text.starts_with(is_plain) && text.ends_with(is_plain) && text.split(is_plain).all(is_separator)
}

fn is_tag(tag: &str) -> bool {
    tag.len() <= MAX_TAG
        && !tag.starts_with(['.', '-'])
        && consists_of(tag, |c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-'))
}

fn check_digest(digest: &str) -> Result<(), ImageNameError> {
    let parts = digest.split_once(':');
    let parts = parts.filter(|(_, hash)| hash.len() >= 32 && consists_of(hash, |c| c.is_ascii_hexdigit()));
    let (algorithm, hash) = parts.ok_or(ImageNameError::Format)?;
    let length = match algorithm {
        "sha256" => 64,
        "sha384" => 96,
        "sha512" => 128,
        _ => return Err(ImageNameError::DigestAlgorithm),
    };
    if hash.len() != length {
        return Err(ImageNameError::DigestLength);
    }
    is_lower_hex(hash)
        .then_some(())
        .ok_or(ImageNameError::DigestFormat)
}

#[cfg(test)]
mod tests {
    use super::{ImageNameError, with_default_tag};

    #[test]
    fn only_a_name_without_tag_and_digest_gets_a_tag() {
        for name in ["a", "host:5000/a__b/c--d.e", "[::1]:5000/a", "Host/a", "a_b.c/d"] {
            assert_eq!(with_default_tag(name), Ok(format!("{name}:latest")));
        }
        let id = format!("sha256:{}", "0f".repeat(32));
        for name in ["a:V_1.0-x".to_owned(), format!("a@{id}"), format!("a:1@{id}"), id] {
            assert_eq!(with_default_tag(&name), Ok(name));
        }
        let bare = "0f".repeat(32);
        assert_eq!(with_default_tag(&bare), Err(ImageNameError::BareId(bare)));
    }

    #[test]
    fn a_malformed_name_is_refused() {
        for name in [
            "a b",
            "a:",
            "a::1",
            "a/",
            "a..b",
            "https://h/a",
            "a:-1",
            "a@sha256:00",
            "h:x/a",
            "é",
        ] {
            assert_eq!(with_default_tag(name), Err(ImageNameError::Format), "{name}");
        }
        for (name, error) in [
            (
                "Web:1".to_owned(),
                ImageNameError::Uppercase("library/Web".to_owned()),
            ),
            ("x".repeat(248), ImageNameError::TooLong),
            (
                format!("a@sha256:{}", "0".repeat(40)),
                ImageNameError::DigestLength,
            ),
        ] {
            assert_eq!(with_default_tag(&name), Err(error));
        }
    }
}
