//! Errors from decoding a peer's message.

/// A message violates the wire contract. Each `field` has the form `Message.field`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("cannot decode {field}: the sender omitted this required field")]
    Missing { field: &'static str },
    /// An id or hash has the wrong number of bytes.
    #[error("cannot decode {field}: {actual} bytes, expected {expected}")]
    Length { field: &'static str, actual: usize, expected: usize },
    #[error("cannot decode {field}: this release does not know the value {value}; upgrade this process")]
    UnknownEnum { field: &'static str, value: i32 },
    /// A required list or name is empty.
    #[error("cannot decode {field}: the sender left this required field empty")]
    Empty { field: &'static str },
    /// A list that encodes a map or set has a duplicate key.
    #[error("cannot decode {field}: {key} occurs twice")]
    Duplicate { field: &'static str, key: String },
    /// A field refers to an entry that the message does not contain.
    #[error("cannot decode {field}: the message refers to {key} but does not define it")]
    Unknown { field: &'static str, key: String },
}

impl From<Error> for tonic::Status {
    /// Maps a malformed request to a user error, because a retry cannot succeed.
    fn from(error: Error) -> Self {
        super::status(crate::pb::ErrorKind::User, error.to_string(), None)
    }
}
