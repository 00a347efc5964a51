//! Reads a file in order, page by page. It terminates for any input, either with the entries or with an
//! error: every offset is checked, no page is visited twice, and keys must ascend.

use super::page::{
    BRANCH, BUCKET, BUCKET_HEADER, ELEMENT, HEADER, LEAF, META_RECORD, Meta, PageHeader, u32_at, u64_at,
};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

/// The maximum depth of a tree. A deeper one would need more pages than 64 bits can number.
const MAX_DEPTH: usize = 64;
/// The page sizes, as powers of two, that are tried when the first meta page is damaged (bbolt
/// `getPageSize`).
const PAGE_SIZES: std::ops::Range<u32> = 9..21;

/// Bytes that can be read at any offset.
pub trait Source {
    /// # Errors
    /// When the read fails, or the source ends before `buffer` is full.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;

    fn length(&self) -> io::Result<u64>;
}

impl Source for File {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.read_exact_at(buffer, offset)
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }
}

impl Source for Vec<u8> {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let found = usize::try_from(offset)
            .ok()
            .and_then(|at| self.get(at..at.checked_add(buffer.len())?))
            .ok_or(io::ErrorKind::UnexpectedEof)?;
        buffer.copy_from_slice(found);
        Ok(())
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.len() as u64)
    }
}

/// Why a file could not be read.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the file is not a bbolt database, or its meta pages are damaged")]
    NoMeta,
    #[error("the file is truncated: it has {found} bytes of the expected {expected}")]
    Truncated { found: u64, expected: u64 },
    #[error("page {page} is damaged: {what}")]
    Page { page: u64, what: &'static str },
}

/// An open file.
pub struct Database<S> {
    source: S,
    meta: Meta,
}

/// The name of a bucket, and the location of its entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bucket {
    pub name: Vec<u8>,
    location: Location,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Location {
    Root(u64),
    Inline(Vec<u8>),
}

impl<S: Source> Database<S> {
    /// Opens a database. Bytes after its last page are ignored.
    ///
    /// # Errors
    /// When it isn't a database, or ends before its last page.
    pub fn open(source: S) -> Result<Self, FormatError> {
        let meta = newest_meta(&source)?;
        let found = source.length()?;
        let expected = meta.pages.saturating_mul(u64::from(meta.page_size));
        if found < expected {
            return Err(FormatError::Truncated { found, expected });
        }
        Ok(Self { source, meta })
    }

    /// The size of the database in bytes, without anything that follows it in the file.
    pub fn size(&self) -> u64 {
        self.meta.pages * u64::from(self.meta.page_size)
    }

    /// All buckets, sorted by name.
    pub fn buckets(&self) -> Result<Vec<Bucket>, FormatError> {
        let mut found = Vec::new();
        let mut entries = Entries::new(self, Location::Root(self.meta.root), true);
        while let Some((name, value)) = entries.next()? {
            let damaged = |what| FormatError::Page {
                page: self.meta.root,
                what,
            };
            let root = u64_at(value, 0).ok_or_else(|| damaged("a bucket has no root page"))?;
            let location = match value.get(BUCKET_HEADER..) {
                Some(inline) if root == 0 => Location::Inline(inline.to_vec()),
                Some(_) => Location::Root(root),
                None => return Err(damaged("a bucket's record is truncated")),
            };
            found.push(Bucket {
                name: name.to_vec(),
                location,
            });
        }
        Ok(found)
    }

    /// The entries of `bucket`, in order.
    pub fn entries(&self, bucket: &Bucket) -> Entries<'_, S> {
        Entries::new(self, bucket.location.clone(), false)
    }

    fn page(&self, id: u64, visited: &mut Visited) -> Result<Page, FormatError> {
        let damaged = |what| FormatError::Page { page: id, what };
        if !(2..self.meta.pages).contains(&id) {
            return Err(damaged("it is outside the file"));
        }
        let size = u64::from(self.meta.page_size);
        let mut header = [0; HEADER];
        self.source.read_at(id * size, &mut header)?;
        let header = PageHeader::parse(&header).ok_or_else(|| damaged("it has no header"))?;
        if header.id != id {
            return Err(damaged("it has another page's id"));
        }
        let end = id + 1 + u64::from(header.overflow);
        if end > self.meta.pages {
            return Err(damaged("it extends past the end of the file"));
        }
        if !visited.mark(id..end) {
            return Err(damaged("it is referenced twice"));
        }
        // The length was checked against the size of the file, so a damaged header can't cause a
        // huge allocation.
        let length = usize::try_from((end - id) * size).map_err(io::Error::other)?;
        let mut bytes = vec![0; length];
        self.source.read_at(id * size, &mut bytes)?;
        Page::parse(id, header, bytes)
    }
}

/// The valid meta page of the newest transaction.
fn newest_meta(source: &impl Source) -> Result<Meta, FormatError> {
    let read = |offset: u64| {
        let mut record = [0; META_RECORD];
        source.read_at(offset + HEADER as u64, &mut record).ok()?;
        Meta::parse(&record)
    };
    let first = read(0);
    let sizes: Vec<u32> = match &first {
        Some(meta) => vec![meta.page_size],
        None => PAGE_SIZES.map(|power| 1 << power).collect(),
    };
    let second = sizes
        .into_iter()
        .find_map(|size| read(u64::from(size)).filter(|meta| meta.page_size == size));
    first
        .into_iter()
        .chain(second)
        .max_by_key(|meta| meta.transaction)
        .ok_or(FormatError::NoMeta)
}

/// A bitmap of the pages that have been visited.
struct Visited(Vec<u64>);

impl Visited {
    /// Marks pages as visited. Returns `false` if one of them was marked already.
    fn mark(&mut self, pages: std::ops::Range<u64>) -> bool {
        pages.into_iter().all(|page| {
            let word = (page / 64) as usize;
            let bit = 1 << (page % 64);
            if word >= self.0.len() {
                self.0.resize(word + 1, 0);
            }
            let fresh = self.0[word] & bit == 0;
            self.0[word] |= bit;
            fresh
        })
    }
}

/// A leaf or branch page whose header is checked.
struct Page {
    id: u64,
    leaf: bool,
    count: usize,
    bytes: Vec<u8>,
}

/// An element of a page.
enum Element<'a> {
    Child(u64),
    Entry {
        bucket: bool,
        key: &'a [u8],
        value: &'a [u8],
    },
}

impl Page {
    fn parse(id: u64, header: PageHeader, bytes: Vec<u8>) -> Result<Self, FormatError> {
        let damaged = |what| FormatError::Page { page: id, what };
        let leaf = match header.flags {
            LEAF => true,
            BRANCH if header.count > 0 => false,
            BRANCH => return Err(damaged("a branch page has no children")),
            _ => return Err(damaged("it is neither a leaf nor a branch")),
        };
        let count = usize::from(header.count);
        if HEADER + count * ELEMENT > bytes.len() {
            return Err(damaged("it has more elements than fit"));
        }
        Ok(Self {
            id,
            leaf,
            count,
            bytes,
        })
    }

    fn element(&self, index: usize) -> Result<Element<'_>, FormatError> {
        let damaged = || FormatError::Page {
            page: self.id,
            what: "an element points outside the page",
        };
        let at = HEADER + index * ELEMENT;
        if !self.leaf {
            return u64_at(&self.bytes, at + 8)
                .map(Element::Child)
                .ok_or_else(damaged);
        }
        let number = |offset| {
            u32_at(&self.bytes, at + offset)
                .map(|number| number as usize)
                .ok_or_else(damaged)
        };
        let flags = number(0)?;
        let position = number(4)?;
        let key = number(8)?;
        let value = number(12)?;
        let slice = |from: Option<usize>, length: usize| {
            let from = from?;
            self.bytes.get(from..from.checked_add(length)?)
        };
        let start = at.checked_add(position);
        let middle = start.and_then(|start| start.checked_add(key));
        Ok(Element::Entry {
            bucket: flags & BUCKET as usize != 0,
            key: slice(start, key).ok_or_else(damaged)?,
            value: slice(middle, value).ok_or_else(damaged)?,
        })
    }
}

/// A key and a value, borrowed from their page.
pub type Item<'a> = (&'a [u8], &'a [u8]);

/// Walks the entries of one bucket.
pub struct Entries<'a, S> {
    database: &'a Database<S>,
    start: Option<Location>,
    /// Whether the values are buckets.
    holds_buckets: bool,
    /// The pages from the root to the current page, each with the index of its next element.
    path: Vec<(Page, usize)>,
    visited: Visited,
    last_key: Option<Vec<u8>>,
}

impl<'a, S: Source> Entries<'a, S> {
    fn new(database: &'a Database<S>, start: Location, holds_buckets: bool) -> Self {
        Self {
            database,
            start: Some(start),
            holds_buckets,
            path: Vec::new(),
            visited: Visited(Vec::new()),
            last_key: None,
        }
    }

    /// The next key and value; `None` after the last.
    #[allow(clippy::should_implement_trait, reason = "an entry borrows from its page")]
    pub fn next(&mut self) -> Result<Option<Item<'_>>, FormatError> {
        if !self.settle()? {
            return Ok(None);
        }
        let Some((page, next)) = self.path.last_mut() else {
            return Ok(None);
        };
        let damaged = |what| FormatError::Page { page: page.id, what };
        let element = page.element(*next)?;
        *next += 1;
        let Element::Entry { bucket, key, value } = element else {
            return Err(damaged("found a branch element in place of a leaf element"));
        };
        if bucket != self.holds_buckets {
            return Err(damaged("a bucket among entries, or an entry among buckets"));
        }
        if self.last_key.as_deref().is_some_and(|last| last >= key) {
            return Err(damaged("keys out of order"));
        }
        let last = self.last_key.get_or_insert_default();
        last.clear();
        last.extend_from_slice(key);
        Ok(Some((key, value)))
    }

    /// Moves to the leaf that has the next entry. Returns `false` at the end.
    fn settle(&mut self) -> Result<bool, FormatError> {
        if let Some(start) = self.start.take() {
            let page = match start {
                Location::Root(id) => self.database.page(id, &mut self.visited)?,
                Location::Inline(bytes) => {
                    let header = PageHeader::parse(&bytes).ok_or(FormatError::Page {
                        page: 0,
                        what: "an inline bucket has no page",
                    })?;
                    Page::parse(0, header, bytes)?
                }
            };
            self.path.push((page, 0));
        }
        while let Some((page, next)) = self.path.last_mut() {
            if *next >= page.count {
                self.path.pop();
                continue;
            }
            if page.leaf {
                return Ok(true);
            }
            let child = page.element(*next)?;
            *next += 1;
            if let Element::Child(id) = child {
                if self.path.len() == MAX_DEPTH {
                    return Err(FormatError::Page {
                        page: id,
                        what: "the tree is too deep",
                    });
                }
                let page = self.database.page(id, &mut self.visited)?;
                self.path.push((page, 0));
            }
        }
        Ok(false)
    }
}
