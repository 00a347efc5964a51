//! Which records of a range a request wants, and in which order.

use crate::encoding;
use crate::read::ReadError;
use prost::Message as _;
use proto::etcdserverpb::RangeRequest;
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use proto::mvccpb::KeyValue;
use std::borrow::Cow;
use std::cmp::Ordering;

/// The limit, the filters and the order of a request.
pub struct Selection<'a> {
    request: &'a RangeRequest,
    pub limit: usize,
    order: SortOrder,
}

impl<'a> Selection<'a> {
    pub fn new(request: &'a RangeRequest) -> Self {
        let mut order = request.sort_order();
        if request.sort_target() != SortTarget::Key && order == SortOrder::None {
            order = SortOrder::Ascend;
        }
        let limit = match usize::try_from(request.limit) {
            Ok(0) | Err(_) => usize::MAX,
            Ok(limit) => limit,
        };
        Self {
            request,
            limit,
            order,
        }
    }

    pub fn is_in_key_order(&self) -> bool {
        self.request.sort_target() == SortTarget::Key && self.order != SortOrder::Descend
    }

    /// Whether only the first keys of the range are fetched. If a sort target but no order is given, etcd
    /// fetches the first keys and sorts them afterwards. This store does the same.
    pub fn takes_first_keys(&self) -> bool {
        self.is_in_key_order() || self.request.sort_order() == SortOrder::None && !self.has_filters()
    }

    pub fn has_filters(&self) -> bool {
        let r = self.request;
        r.min_mod_revision != 0
            || r.max_mod_revision != 0
            || r.min_create_revision != 0
            || r.max_create_revision != 0
    }

    /// The encoded `KeyValue` as the response needs it; `None` if a filter leaves it out.
    pub fn pick<'r>(&self, record: &'r [u8]) -> Result<Option<Cow<'r, [u8]>>, ReadError> {
        let r = self.request;
        let drops_value = r.keys_only && r.sort_target() != SortTarget::Value;
        if !drops_value && !self.has_filters() {
            return Ok(Some(record.into()));
        }
        let head = encoding::parse_head(record)?;
        let within =
            |value: i64, min: i64, max: i64| (min == 0 || value >= min) && (max == 0 || value <= max);
        let passes = within(head.mod_revision, r.min_mod_revision, r.max_mod_revision)
            && within(head.create_revision, r.min_create_revision, r.max_create_revision);
        Ok(passes.then(|| {
            if drops_value {
                head.encode_to_vec().into()
            } else {
                record.into()
            }
        }))
    }

    pub fn sort(&self, kvs: &mut [KeyValue]) {
        if self.order == SortOrder::None {
            return;
        }
        let descend = self.order == SortOrder::Descend;
        // Ties stay in key order, even in a descending sort.
        // etcd does this for small ranges and leaves the order undefined for larger ones.
        let mut by = |compare: fn(&KeyValue, &KeyValue) -> Ordering| {
            kvs.sort_by(|a, b| if descend { compare(b, a) } else { compare(a, b) });
        };
        match self.request.sort_target() {
            SortTarget::Key => by(|a, b| a.key.cmp(&b.key)),
            SortTarget::Version => by(|a, b| a.version.cmp(&b.version)),
            SortTarget::Create => by(|a, b| a.create_revision.cmp(&b.create_revision)),
            SortTarget::Mod => by(|a, b| a.mod_revision.cmp(&b.mod_revision)),
            SortTarget::Value => by(|a, b| a.value.cmp(&b.value)),
        }
    }
}
