//! Editions: sets of configuration defaults.

use std::fmt;

/// The set of defaults that `edition` in steerdns.toml selects. Released defaults never change, so better
/// ones go into a new edition. Explicit keys mean the same in every edition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Edition {
    /// The edition of files without the key.
    #[default]
    V1 = 1,
    /// Defaults for fast failover that does not overload other clusters.
    V2 = 2,
}

impl Edition {
    /// The edition of the files that steerdns generates.
    pub const LATEST: Edition = Edition::V2;

    /// Returns `None` for an edition that this release does not support.
    pub fn from_number(number: i64) -> Option<Edition> {
        [Edition::V1, Edition::V2].into_iter().find(|edition| i64::from(edition.number()) == number)
    }

    pub const fn number(self) -> u8 {
        self as u8
    }
}

impl fmt::Display for Edition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.number().fmt(f)
    }
}
