//! Tidemill's releases, and which of them work together.
//!
//! Servers, clients and job programs work beside those of the previous release, so that a cluster can be upgraded one
//! process at a time. Each reports its release, and the newer side refuses an older one.

use std::fmt;
use std::str::FromStr;

use serde::{Serialize, Serializer};

/// A version such as 0.5.0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release([u16; 3]);

/// The previous release. `make release` advances it.
pub const OLDEST_PEER: &str = "0.5.0";

impl Release {
    /// The release of this build.
    pub const CURRENT: Self = Self::parse(env!("CARGO_PKG_VERSION")).expect("the version has three numbers");

    /// The oldest release whose processes work beside this build's.
    pub const OLDEST_PEER: Self = Self::parse(OLDEST_PEER).expect("the version has three numbers");

    /// The last release whose clients, programs and leaders report none. All those count as this release.
    pub const UNREPORTED: Self = Self([0, 5, 0]);

    /// Returns `None` unless the text is three numbers with dots between them.
    const fn parse(text: &str) -> Option<Self> {
        let mut numbers = [0_u16; 3];
        let mut place = 0;
        let mut digits = 0;
        let mut rest = text.as_bytes();
        while let [byte, tail @ ..] = rest {
            match *byte {
                b'0'..=b'9' if digits < 4 => {
                    numbers[place] = numbers[place] * 10 + (*byte - b'0') as u16;
                    digits += 1;
                }
                b'.' if place < 2 && digits > 0 => {
                    place += 1;
                    digits = 0;
                }
                _ => return None,
            }
            rest = tail;
        }
        if place == 2 && digits > 0 { Some(Self(numbers)) } else { None }
    }

    /// Checks that a peer works beside this build. `None` stands for a release that is too old to name itself.
    ///
    /// # Errors
    /// The peer is older than the previous release.
    pub fn check(peer: Option<Self>) -> Result<Self, TooOld> {
        peer.filter(|release| *release >= Self::OLDEST_PEER).ok_or(TooOld(peer))
    }

    /// Names the release of a program or a client, which is exact only if it was reported.
    #[must_use]
    pub fn or_earlier(self) -> String {
        if self == Self::UNREPORTED { format!("{self} or earlier") } else { self.to_string() }
    }
}

/// A peer's release, which this build refuses. Its text follows "it runs" or "it was built with".
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooOld(Option<Release>);

impl fmt::Display for TooOld {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(release) => write!(f, "release {release}")?,
            None => write!(f, "a release before {}", Release::UNREPORTED)?,
        }
        write!(f, ", and {} works only with {} or later", Release::CURRENT, Release::OLDEST_PEER)
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.0;
        write!(f, "{major}.{minor}.{patch}")
    }
}

impl FromStr for Release {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text)
            .ok_or_else(|| format!("cannot read the release {text:?}: expected three numbers, as in 0.5.0"))
    }
}

impl Serialize for Release {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn release(text: &str) -> Release {
        text.parse().unwrap()
    }

    #[test]
    fn releases_compare_by_their_numbers() {
        assert!(release("0.9.0") < release("0.10.0") && release("0.10.7") < release("1.0.0"));
        assert_eq!(release("12.0.345").to_string(), "12.0.345");
        for text in ["", "0.5", "0.5.", ".5.0", "0..5", "0.5.0.1", "0.5.0-rc1", "0.99999.0"] {
            assert!(text.parse::<Release>().is_err(), "{text}");
        }
    }

    #[test]
    fn only_releases_before_the_previous_one_are_refused() {
        for peer in [Release::OLDEST_PEER, Release::CURRENT, release("99.0.0")] {
            assert_eq!(Release::check(Some(peer)), Ok(peer));
        }
        let refusal = |peer| Release::check(peer).unwrap_err().to_string();
        assert!(refusal(Some(release("0.4.0"))).starts_with("release 0.4.0, and "));
        assert!(refusal(None).starts_with("a release before 0.5.0, and "));
    }
}
