//! Writes YAML that means the same in versions 1.1 and 1.2.

use crate::Error;
use serde::Serialize;

/// A width that no line reaches. Certificates in a kubeconfig stay on one line, where scripts look for them.
const LINE_WIDTH: usize = 1 << 30;

/// Serializes a value as one YAML document. Strings that look like another type, such as `no` and
/// `1_000`, are quoted.
pub fn to_string(value: &impl Serialize) -> Result<String, Error> {
    let write = |blocks: bool| {
        let options =
            serde_saphyr::ser_options! { folded_wrap_chars: LINE_WIDTH, prefer_block_scalars: blocks };
        serde_saphyr::to_string_with_options(value, options).map_err(Error::new)
    };
    // Upstream can't read a block scalar whose first line starts with a tab. In quotes, the tab is escaped.
    match write(true)? {
        text if text.contains(" \t") => write(false),
        text => Ok(text),
    }
}
