//! Writes an object that holds only objects, such as a field set.

use crate::Value;
use crate::value::document::checked_root;
use crate::value::scan::{MAX_DEPTH, Span, is_plain};
use crate::value::write::write_unquoted;

/// Builds nested objects as a text, which needs no check.
/// That costs a fraction of building, measuring and serializing their tree.
pub struct Skeleton {
    text: String,
    members: usize,
    level: usize,
    depth: usize,
}

impl Skeleton {
    /// Returns the object to which `fill` adds members, or `None` if it is too deep or too long to parse.
    pub fn build(fill: impl FnOnce(&mut Self)) -> Option<Value> {
        let mut skeleton = Self {
            text: String::with_capacity(1024),
            members: 0,
            level: 0,
            depth: 0,
        };
        skeleton.object(fill);
        // No count exceeds the length, so all fit too.
        let end = u32::try_from(skeleton.text.len()).ok()?;
        let values = skeleton.members as u32;
        let depth = skeleton.depth as u32;
        let span = Span {
            start: 0,
            end,
            next: 1,
            objects: values + 1,
            values,
            depth,
        };
        (skeleton.depth <= MAX_DEPTH).then(|| checked_root(skeleton.text, vec![span]))
    }

    /// Adds an object, to which `fill` adds members.
    /// Its name begins with `prefix`, which must need no escapes.
    #[inline(always)]
    pub fn member(&mut self, prefix: &'static str, name: &str, fill: impl FnOnce(&mut Self)) {
        debug_assert!(is_plain(prefix.as_bytes()));
        if self.text.as_bytes().last() == Some(&b'}') {
            self.text.push(',');
        }
        self.text.push('"');
        self.text.push_str(prefix);
        if !name.is_empty() {
            write_unquoted(name, &mut self.text);
        }
        self.text.push_str("\":");
        self.members += 1;
        self.object(fill);
    }

    #[inline(always)]
    fn object(&mut self, fill: impl FnOnce(&mut Self)) {
        self.text.push('{');
        self.level += 1;
        self.depth = self.depth.max(self.level);
        fill(self);
        self.level -= 1;
        self.text.push('}');
    }
}
