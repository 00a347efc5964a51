//! The reasons for rejecting a request, with etcd's codes and messages.
//! Clients compare these messages as strings.

use crate::read::ReadError;

/// The gRPC code of a rejection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Code {
    Unknown,
    InvalidArgument,
    NotFound,
    ResourceExhausted,
    FailedPrecondition,
    OutOfRange,
    DataLoss,
    Unimplemented,
    Unavailable,
    PermissionDenied,
    Unauthenticated,
}

macro_rules! rejections {
    ($($name:ident $code:ident $text:literal,)*) => {
        /// A rejection that all members agree on (etcd `api/v3rpc/rpctypes/error.go`).
        #[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
        pub enum Rejection {
            $(#[error($text)] $name,)*
        }

        impl Rejection {
            pub const fn code(self) -> Code {
                match self {
                    $(Self::$name => Code::$code,)*
                }
            }

            /// Finds the rejection that has this message.
            pub fn from_text(text: &str) -> Option<Self> {
                match text {
                    $($text => Some(Self::$name),)*
                    _ => None,
                }
            }
        }
    };
}

rejections! {
    EmptyKey InvalidArgument "etcdserver: key is not provided",
    KeyNotFound InvalidArgument "etcdserver: key not found",
    ValueProvided InvalidArgument "etcdserver: value is provided",
    LeaseProvided InvalidArgument "etcdserver: lease is provided",
    TooManyOps InvalidArgument "etcdserver: too many operations in txn request",
    DuplicateKey InvalidArgument "etcdserver: duplicate key given in txn request",
    InvalidSortOption InvalidArgument "etcdserver: invalid sort option",
    Compacted OutOfRange "etcdserver: mvcc: required revision has been compacted",
    FutureRevision OutOfRange "etcdserver: mvcc: required revision is a future revision",
    LeaseTtlTooLarge OutOfRange "etcdserver: too large lease TTL",
    LeaseNotFound NotFound "etcdserver: requested lease not found",
    LeaseExists FailedPrecondition "etcdserver: lease already exists",
    NoSpace ResourceExhausted "etcdserver: mvcc: database space exceeded",
    Corrupt DataLoss "etcdserver: corrupt cluster",
    MemberUrlsInvalid InvalidArgument "etcdserver: given member URLs are invalid",
    MemberNotFound NotFound "etcdserver: member not found",
    MemberExists FailedPrecondition "etcdserver: member ID already exist",
    PeerUrlExists FailedPrecondition "etcdserver: Peer URLs already exists",
    NotEnoughStarted FailedPrecondition
        "etcdserver: re-configuration failed due to not enough started members",
    NotLearner FailedPrecondition "etcdserver: can only promote a learner member",
    LearnerNotReady FailedPrecondition
        "etcdserver: can only promote a learner member which is in sync with leader",
    TooManyLearners FailedPrecondition "etcdserver: too many learner members in cluster",
    UnhealthyCluster Unavailable "etcdserver: unhealthy cluster",
    UserEmpty InvalidArgument "etcdserver: user name is empty",
    RoleEmpty InvalidArgument "etcdserver: role name is empty",
    AuthFailed InvalidArgument "etcdserver: authentication failed, invalid user ID or password",
    PermissionNotGiven InvalidArgument "etcdserver: permission not given",
    InvalidAuthManagement InvalidArgument "etcdserver: invalid auth management",
    AuthOldRevision InvalidArgument "etcdserver: revision of auth store is old",
    RootUserNotExist FailedPrecondition "etcdserver: root user does not exist",
    RootRoleNotExist FailedPrecondition "etcdserver: root user does not have root role",
    UserExists FailedPrecondition "etcdserver: user name already exists",
    UserNotFound FailedPrecondition "etcdserver: user name not found",
    RoleExists FailedPrecondition "etcdserver: role name already exists",
    RoleNotFound FailedPrecondition "etcdserver: role name not found",
    RoleNotGranted FailedPrecondition "etcdserver: role is not granted to the user",
    PermissionNotGranted FailedPrecondition "etcdserver: permission is not granted to the role",
    AuthNotEnabled FailedPrecondition "etcdserver: authentication is not enabled",
    PermissionDenied PermissionDenied "etcdserver: permission denied",
    InvalidAuthToken Unauthenticated "etcdserver: invalid auth token",
    NoPasswordUser Unknown "auth: authentication failed, password was given for no password user",
    UnsupportedCommand Unimplemented "etcdserver: unsupported command",
    TooManyRequests ResourceExhausted "etcdserver: too many requests",
    // etcd has none of the following.
    MalformedCommand InvalidArgument "etcdserver: the request can't be decoded from the log",
    NestedTooDeep InvalidArgument "etcdserver: txn request is nested more than 48 levels deep",
    TooManyReads ResourceExhausted
        "etcdserver: txn request reads the store's keys too many times; split it into smaller ones",
    MessageTooLarge ResourceExhausted
        "etcdserver: response is larger than 2 GiB; read the range in pages, with a limit",
    ResponseTooLarge ResourceExhausted
        "etcdserver: response is too large for the member's memory; ask for fewer keys or no previous values",
    // Its code tells clients that the request may have had its effect.
    ResponseLost Unavailable
        "etcdserver: the request was applied, but its response is too large for the member's memory",
}

/// Either the request was rejected, or the store couldn't be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Rejected(#[from] Rejection),
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl Error {
    /// Moves a rejection, which is returned to the client, into the inner result.
    /// Read errors stay in the outer one.
    ///
    /// # Errors
    /// When reading the store failed.
    pub fn split<T>(result: Result<T, Self>) -> Result<Result<T, Rejection>, ReadError> {
        match result {
            Ok(value) => Ok(Ok(value)),
            Err(Self::Rejected(rejection)) => Ok(Err(rejection)),
            Err(Self::Read(error)) => Err(error),
        }
    }
}
