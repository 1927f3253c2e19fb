//! What a diagnostic of `steerdns import` means for the result, so that the import's summary can count it.

use super::Diagnostic;
use steerdns_core::dns::wire::name::Name;

/// How the subject of a diagnostic was imported. Diagnostics of other commands keep the default.
#[derive(Clone, Debug, Default)]
pub struct ImportEffect {
    pub outcome: ImportOutcome,
    /// The DNS names whose answers or failover may differ from the source's.
    pub names: Vec<Name>,
}

/// The line of an import's summary that counts a diagnostic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ImportOutcome {
    /// The subject was imported, but behaves differently.
    #[default]
    Approximated,
    /// This many records or settings were not imported.
    Omitted(usize),
    /// The import added this many placeholder records, which the source does not have.
    Placeholders(usize),
    /// Nothing was lost or changed; the diagnostic only asks the operator to review something.
    Advice,
}

impl Diagnostic {
    /// Marks an import diagnostic as reporting `count` records or settings that were not imported.
    pub fn omitting(mut self, count: usize) -> Diagnostic {
        self.import_effect.outcome = ImportOutcome::Omitted(count);
        self
    }

    /// Marks an import diagnostic as reporting `count` records that the importer made up, such as a missing
    /// NS record.
    pub fn adding_placeholders(mut self, count: usize) -> Diagnostic {
        self.import_effect.outcome = ImportOutcome::Placeholders(count);
        self
    }

    /// Marks an import diagnostic as advice: nothing in the source was lost or changed.
    pub fn advisory(mut self) -> Diagnostic {
        self.import_effect.outcome = ImportOutcome::Advice;
        self
    }

    /// Marks an import diagnostic as concerning `name`, so that the summary does not count it as imported
    /// exactly.
    pub fn affecting(mut self, name: &Name) -> Diagnostic {
        self.import_effect.names.push(name.clone());
        self
    }
}
