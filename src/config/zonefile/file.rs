//! The parsed records of a zone file.

use crate::diagnostic::SourceSpan;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::Record;

/// The records of a zone file, without duplicates.
#[derive(Debug)]
pub struct ZoneFile {
    pub origin: Name,
    /// The records, in file order.
    pub records: Vec<Record>,
    /// The span of each record, from its first token to its type.
    pub spans: Vec<SourceSpan>,
}
