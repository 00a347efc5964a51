//! The optional headers of a write, which some servers demand and others refuse.

use http::StatusCode;
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};

/// The value of `x-amz-server-side-encryption`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Encryption {
    /// The bucket's default applies.
    #[default]
    Unnamed,
    Aes256,
    Kms,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Form {
    omits_checksums: bool,
    encryption: Encryption,
}

impl Form {
    /// Returns the forms that a server may accept after it has rejected this one with `status`.
    pub fn alternatives(self, status: StatusCode) -> Vec<Self> {
        match status {
            StatusCode::BAD_REQUEST | StatusCode::NOT_IMPLEMENTED => vec![Self {
                omits_checksums: !self.omits_checksums,
                ..self
            }],
            // A policy doesn't say which of its conditions has denied a request.
            StatusCode::FORBIDDEN => [Encryption::Unnamed, Encryption::Aes256, Encryption::Kms]
                .into_iter()
                .filter(|encryption| *encryption != self.encryption)
                .map(|encryption| Self { encryption, ..self })
                .collect(),
            _ => Vec::new(),
        }
    }

    /// Returns a client that writes in this form.
    pub fn client(self, builder: &AmazonS3Builder) -> object_store::Result<AmazonS3> {
        let mut builder = builder.clone();
        if !self.omits_checksums {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        let encryption = match self.encryption {
            Encryption::Unnamed => return builder.build(),
            Encryption::Aes256 => "AES256",
            Encryption::Kms => "aws:kms",
        };
        builder
            .with_config("aws_server_side_encryption".parse()?, encryption)
            .build()
    }
}
