//! Finds a condition, such as `Ready`, in the status of an object.

use crate::List;
use crate::core_v1::{NodeCondition, PodCondition};
use crate::meta_v1::Condition;

macro_rules! lookups {
    ($($condition:ident),*) => {$(
        impl<'a> List<'a, $condition<'a>> {
            /// Returns the first condition of this type, whatever its status is.
            pub fn find_type(self, kind: &str) -> Option<$condition<'a>> {
                self.iter().find(|one| one.type_() == kind)
            }

            /// Returns the first condition that has this type and the status `True`.
            pub fn find_true(self, kind: &str) -> Option<$condition<'a>> {
                self.iter().find(|one| one.type_() == kind && one.status() == "True")
            }
        }
    )*};
}
lookups!(Condition, NodeCondition, PodCondition);
