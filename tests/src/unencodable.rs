//! A job whose records can fail to serialize or deserialize.

use anyhow::Result;
use serde::{Deserialize, Serialize};
use tidemill::Environment;

/// A number that fails to serialize if odd, and to deserialize if 2 modulo 4.
#[derive(Debug, Clone)]
struct Unencodable(u64);

impl Serialize for Unencodable {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0 % 2 == 1 {
            return Err(serde::ser::Error::custom("odd numbers are not written"));
        }
        self.0.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Unencodable {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let number = u64::deserialize(deserializer)?;
        if number % 4 == 2 {
            return Err(serde::de::Error::custom("2 modulo 4 is not read"));
        }
        Ok(Self(number))
    }
}

/// Broadcasts `Unencodable(only)` from every subtask.
pub fn run(env: &Environment, only: u64) -> Result<()> {
    let numbers = env.generate_sequence(0..1_000, None).map(move |_| Unencodable(only)).name("Unencodable");
    numbers.broadcast().map(|number| number.0).name("Reader").discard();
    env.execute("unencodable")?;
    Ok(())
}
