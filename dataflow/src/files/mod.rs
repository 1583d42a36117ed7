//! The built-in file connector.

pub mod sink;
pub mod source;
