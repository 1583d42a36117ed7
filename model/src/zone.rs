//! Zones: groups of machines that may fail together.

/// The zone of a server.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Zone {
    /// In lower case, so that two spellings do not pass for two zones.
    pub name: String,
    /// Whether the operator has named the zone. Otherwise it is the server's machine.
    pub is_named: bool,
}

impl Zone {
    /// Returns the `configured` zone, or the zone of the `machine` if that is blank.
    #[must_use]
    pub fn new(configured: &str, machine: &str) -> Self {
        let is_named = !configured.trim().is_empty();
        let name = if is_named { configured } else { machine };
        Self { name: name.trim().to_lowercase(), is_named }
    }

    /// Returns the name that the operator gave; `None` for the zone of a machine.
    #[must_use]
    pub fn given_name(&self) -> Option<&str> {
        self.is_named.then_some(&self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_a_zone_are_one_zone() {
        assert_eq!(Zone::new(" EU-West-1a ", "w1"), Zone::new("eu-west-1a", "w2"));
        assert_eq!(Zone::new(" ", "W1"), Zone { name: "w1".to_owned(), is_named: false });
    }
}
