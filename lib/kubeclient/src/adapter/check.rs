//! Checks in one pass, without building a tree, whether `k8s-openapi` can deserialize a value unchanged.

use super::slot::Slot;
use super::stand_ins::RESERVED_KEYS;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use kubeschema::Scalar;
use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use std::borrow::Cow;

pub(super) fn fits(json: &str, slot: Slot) -> bool {
    let check = Check { slot, parent: None };
    check
        .deserialize(&mut serde_json::Deserializer::from_str(json))
        .is_ok()
}

struct Check<'a> {
    slot: Slot,
    /// The enclosing object and the key, if the value is a member of an object.
    parent: Option<(&'a Slot, &'a str)>,
}

#[derive(Deserialize)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

fn require<E: Error>(fits: bool) -> Result<(), E> {
    if fits {
        Ok(())
    } else {
        Err(E::custom("doesn't fit"))
    }
}

impl<'de> DeserializeSeed<'de> for Check<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Check<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("JSON")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        let is_optional = self.parent.is_some_and(|(parent, key)| parent.is_optional(key));
        require(is_optional || matches!(self.slot, Slot::Opaque { .. }))
    }

    fn visit_bool<E: Error>(self, _: bool) -> Result<(), E> {
        require(matches!(
            self.slot,
            Slot::Scalar(Scalar::Bool) | Slot::Opaque { .. }
        ))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<(), E> {
        match self.slot {
            Slot::Scalar(Scalar::Int32 | Scalar::IntOrString) => require(i32::try_from(number).is_ok()),
            Slot::Scalar(Scalar::Int64) => Ok(()),
            _ => self.visit_f64(number as f64),
        }
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<(), E> {
        match i64::try_from(number) {
            Ok(number) => self.visit_i64(number),
            Err(_) => self.visit_f64(number as f64),
        }
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<(), E> {
        require(matches!(
            self.slot,
            Slot::Scalar(Scalar::Double | Scalar::Quantity) | Slot::Opaque { .. }
        ))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        require(match self.slot {
            Slot::Scalar(Scalar::String | Scalar::IntOrString | Scalar::Quantity | Scalar::Duration)
            | Slot::Opaque { .. } => true,
            Slot::Scalar(Scalar::Time | Scalar::MicroTime) => text.parse::<Timestamp>().is_ok(),
            Slot::Scalar(Scalar::Bytes) => STANDARD.decode(text).is_ok(),
            Slot::ApiVersion(kind) => text == kind.api_version(),
            Slot::Kind(kind) => text == kind.kind,
            _ => false,
        })
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let Some(slot) = self.slot.item() else {
            return require(false);
        };
        while items.next_element_seed(Check { slot, parent: None })?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        require(self.slot.has_members())?;
        let mut missing = self.slot.required_time();
        while let Some(Key(key)) = members.next_key()? {
            let key = &*key;
            require(!RESERVED_KEYS.contains(&key))?;
            missing.take_if(|required| *required == key);
            members.next_value_seed(Check {
                slot: self.slot.member(key),
                parent: Some((&self.slot, key)),
            })?;
        }
        require(missing.is_none())
    }
}
