//! The file format of go.etcd.io/bbolt, version 2, as far as backups need it: whole files are written in one
//! pass and read in order.
//!
//! A file is a sequence of pages. Pages 0 and 1 are copies of the meta page, which points to the root of a
//! tree of leaf and branch pages. A page with much content is followed by overflow pages. The values of the
//! root tree are buckets. A large bucket points to the root page of its own tree, and a small bucket contains
//! its only page inline.
//!
//! All numbers are little endian. bbolt uses the machine's byte order, and all machines that etcd supports
//! are little endian.
//!
//! Source of the layout: bbolt `internal/common/{page,meta,bucket,inode}.go`, release 1.4.

mod page;
mod reader;
mod writer;

pub use reader::{Bucket, Database, FormatError, Source};
pub use writer::{BoltWriter, Layout, WriteError};
