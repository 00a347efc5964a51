//! The subject of a certificate or a request. Authentication, approval and signing all read it here.

use super::der::sequence;
use x509_parser::der_parser::asn1_rs::Tag;
use x509_parser::x509::{AttributeTypeAndValue, X509Name};
use yasna::models::ObjectIdentifier;

// X.500 attribute types, each given as the last number of its OID `2.5.4.N`.
const COMMON_NAME: u8 = 3;
const SERIAL_NUMBER: u8 = 5;
const COUNTRY: u8 = 6;
const ORGANIZATION: u8 = 10;
/// The attribute types that are kept: those of Go's `pkix.Name`.
/// The bare numbers are locality, province, street, organizational unit and postal code.
const KNOWN: [u8; 9] = [COMMON_NAME, SERIAL_NUMBER, COUNTRY, 7, 8, 9, ORGANIZATION, 11, 17];
/// The encoded OID 1.3.6.1.4.1.57683.2, which Kubernetes has assigned to a user's ID.
const UID: [u8; 9] = [0x2b, 6, 1, 4, 1, 0x83, 0xc2, 0x53, 2];

/// The supported attributes of an X.509 distinguished name, in their original order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subject(Vec<(u8, String)>);

impl Subject {
    pub(super) fn new(common_name: &str, organizations: &[String]) -> Self {
        let organizations = organizations.iter().map(|name| (ORGANIZATION, name.clone()));
        Self(
            organizations
                .chain([(COMMON_NAME, common_name.to_owned())])
                .collect(),
        )
    }

    /// Reads an X.509 distinguished name. Returns `None` if the value of a known attribute is malformed.
    pub(super) fn read(name: &X509Name<'_>) -> Option<Self> {
        let mut attributes = Vec::new();
        for attribute in name.iter_attributes() {
            if let [0x55, 4, kind] = attribute.attr_type().as_bytes()
                && KNOWN.contains(kind)
            {
                attributes.push((*kind, text(attribute)?));
            }
        }
        Some(Self(attributes))
    }

    /// Returns the common name, which is the user's name.
    /// If there are several, the last one counts, as in Go.
    pub fn common_name(&self) -> Option<&str> {
        self.values(COMMON_NAME).pop()
    }

    /// Returns the organizations, which are the user's groups.
    pub fn organizations(&self) -> Vec<&str> {
        self.values(ORGANIZATION)
    }

    pub(super) fn repeats_common_name(&self) -> bool {
        self.values(COMMON_NAME).len() > 1
    }

    fn values(&self, wanted: u8) -> Vec<&str> {
        let found = self.0.iter().filter(|(kind, _)| *kind == wanted);
        found.map(|(_, value)| value.as_str()).collect()
    }

    pub(super) fn to_der(&self) -> Vec<u8> {
        let attributes: Vec<Vec<u8>> = self.0.iter().map(|(kind, value)| encode(*kind, value)).collect();
        sequence(&attributes)
    }
}

/// Returns the user IDs in a distinguished name. One that isn't text is returned as an empty string.
pub(super) fn uids(name: &X509Name<'_>) -> Vec<String> {
    name.iter_attributes()
        .filter(|attribute| attribute.attr_type().as_bytes() == UID)
        .map(|attribute| text(attribute).unwrap_or_default())
        .collect()
}

fn text(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let bytes = attribute.as_slice();
    match attribute.attr_value().tag() {
        // A T61String is read as Latin-1, as in Go.
        Tag::T61String => Some(bytes.iter().copied().map(char::from).collect()),
        Tag::BmpString => bytes
            .chunks(2)
            .map(|pair| char::from_u32(u32::from(u16::from_be_bytes(pair.try_into().ok()?))))
            .collect(),
        _ => attribute.as_str().ok().map(str::to_owned),
    }
}

fn encode(kind: u8, value: &str) -> Vec<u8> {
    // RFC 5280 requires a PrintableString for the country and the serial number.
    let printable =
        matches!(kind, COUNTRY | SERIAL_NUMBER) && value.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let oid = ObjectIdentifier::from_slice(&[2, 5, 4, u64::from(kind)]);
    yasna::construct_der(|writer| {
        writer.write_set(|writer| {
            writer.next().write_sequence(|writer| {
                writer.next().write_oid(&oid);
                if printable {
                    writer.next().write_printable_string(value);
                } else {
                    writer.next().write_utf8_string(value);
                }
            });
        });
    })
}
