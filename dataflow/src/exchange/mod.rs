//! Both ends of an exchange: partitioners and outputs at the producer, the input gate at the consumer.

pub mod gate;
pub(crate) mod output;
pub mod partition;
pub(crate) mod sending;
