//! Replaces clap's tips for mistakes that it would explain badly.

use clap::error::{ContextKind, ContextValue, Error, ErrorKind};
use std::ffi::OsString;

const DOCTOR_WITH_PROFILE: &str = "'trireme doctor' checks this machine; to check a local cluster, use \
                                   'trireme status -p NAME' or 'trireme why -p NAME'";

/// `arguments` start with the program's name.
pub(super) fn add(mut error: Error, arguments: &[OsString]) -> Error {
    let flag = error.get(ContextKind::InvalidArg).map(ToString::to_string);
    if error.kind() == ErrorKind::UnknownArgument
        && arguments.get(1).is_some_and(|command| command == "doctor")
        && matches!(flag.as_deref(), Some("-p" | "--profile"))
    {
        // Both would point to `--provider-id`.
        error.remove(ContextKind::SuggestedArg);
        error.remove(ContextKind::Usage);
        error.insert(
            ContextKind::Suggested,
            ContextValue::StyledStrs(vec![DOCTOR_WITH_PROFILE.into()]),
        );
    }
    error
}
