//! clusters.toml as it was parsed last. With tens of thousands of rules, parsing it takes longer than reading all other files.

use std::sync::{Arc, Mutex};

use crate::base::lock::lock_ignore_poison;
use crate::files::clusters::{self, ClustersConfig};
use crate::files::diagnostic::{Diagnostic, SourceFile};

/// The last clusters.toml, which is parsed again only when its text or its path differs. Takes some five times the memory of the text.
#[derive(Debug, Default)]
pub(super) struct ParsedClusters(Mutex<Option<Parsed>>);

#[derive(Debug)]
struct Parsed {
    source: Arc<SourceFile>,
    file: ClustersConfig,
    issues: Vec<Diagnostic>,
}

impl ParsedClusters {
    /// Parses the file, or returns what the same text gave last time.
    pub(super) fn read(&self, source: &Arc<SourceFile>, issues: &mut Vec<Diagnostic>) -> ClustersConfig {
        let mut last = lock_ignore_poison(&self.0);
        let is_same = |last: &Parsed| (&last.source.path, &last.source.text) == (&source.path, &source.text);
        let parsed = match last.take() {
            Some(last) if is_same(&last) => last,
            _ => {
                let mut issues = Vec::new();
                let file = clusters::parse_clusters_config(source, &mut issues);
                Parsed { source: Arc::clone(source), file, issues }
            }
        };
        issues.extend(parsed.issues.iter().cloned());
        last.insert(parsed).file.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_text_is_parsed_once_and_warned_of_each_time() {
        let parsed = ParsedClusters::default();
        let read = |path: &str, text: &str| {
            let source = Arc::new(SourceFile { path: path.into(), text: text.into() });
            let mut issues = Vec::new();
            let file = parsed.read(&source, &mut issues);
            (Arc::clone(&file.clusters[0].key.span.source), issues.len())
        };
        let text = "[cluster.sin]\nplace = [1.35, 103.82]\nnodes = 3\n";
        let first = read("clusters.toml", text);
        let again = read("clusters.toml", text);
        assert!(Arc::ptr_eq(&first.0, &again.0));
        assert!(first.1 > 0 && first.1 == again.1);
        // Paths in the file are relative to its own.
        assert!(!Arc::ptr_eq(&first.0, &read("other/clusters.toml", text).0));
        assert!(!Arc::ptr_eq(&first.0, &read("clusters.toml", &text.replace("sin", "fra")).0));
    }
}
