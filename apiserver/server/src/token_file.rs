//! The file of `--token-auth-file`, whose lines are `token,user,uid,"group,group"`.
//! Follows `apiserver/pkg/authentication/token/tokenfile` of Kubernetes 1.36.

use crate::config::StaticUser;
use std::collections::BTreeMap;

/// Why a token file is refused. No message quotes the file.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenFileError {
    #[error("line {0} of the token file must have at least 3 columns (token, user name, user uid)")]
    Columns(usize),
    #[error("line {0} of the token file has a misplaced quote")]
    Quote(usize),
}

/// Parses a token file. A line without a token is skipped, and the last line of a repeated token counts.
///
/// # Errors
/// When a line is malformed.
pub fn static_tokens(text: &str) -> Result<BTreeMap<String, StaticUser>, TokenFileError> {
    let mut tokens = BTreeMap::new();
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.is_empty()) {
        let columns = columns(line).ok_or(TokenFileError::Quote(number))?;
        let [token, name, uid, more @ ..] = columns.as_slice() else {
            return Err(TokenFileError::Columns(number));
        };
        let groups = more.iter().take(1).flat_map(|groups| groups.split(','));
        let user = StaticUser {
            name: name.clone(),
            uid: uid.clone(),
            groups: groups
                .filter(|group| !group.is_empty())
                .map(str::to_owned)
                .collect(),
        };
        if !token.is_empty() {
            tokens.insert(token.clone(), user);
        }
    }
    Ok(tokens)
}

/// Splits a line of CSV. Returns `None` if a quote is misplaced or isn't closed.
fn columns(line: &str) -> Option<Vec<String>> {
    let mut is_quoted = false;
    let parts = line.split(|character: char| {
        is_quoted ^= character == '"';
        character == ',' && !is_quoted
    });
    let unquoted = |part: &str| match part.strip_prefix('"') {
        None => (!part.contains('"')).then(|| part.to_owned()),
        Some(rest) => {
            let inner = rest.strip_suffix('"')?;
            let is_escaped = !inner.replace("\"\"", "").contains('"');
            is_escaped.then(|| inner.replace("\"\"", "\""))
        }
    };
    parts.map(unquoted).collect()
}

#[cfg(test)]
mod tests {
    use super::{TokenFileError, static_tokens};

    #[test]
    fn groups_are_one_quoted_column_and_an_empty_token_is_nobody() {
        let text = "a,old,0\n\na,ann,1,\"dev,ops\",more\r\n,nobody,2\nb,\"b\"\"ob\",\n";
        let tokens = static_tokens(text).expect("valid");
        assert_eq!(tokens.keys().collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!((&*tokens["a"].name, &*tokens["a"].uid), ("ann", "1"));
        assert_eq!(tokens["a"].groups, ["dev", "ops"]);
        assert_eq!(tokens["b"].name, "b\"ob");
        assert_eq!(static_tokens("\na,ann"), Err(TokenFileError::Columns(2)));
        assert_eq!(static_tokens("a,ann,1,\"dev"), Err(TokenFileError::Quote(1)));
    }
}
