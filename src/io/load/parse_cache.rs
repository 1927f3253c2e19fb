//! Caches the last parse of clusters.toml. With tens of thousands of rules, parsing it takes longer than
//! reading all other files.

use std::sync::{Arc, Mutex};

use steerdns_config::clusters::{self, ClustersConfig};
use steerdns_config::diagnostic::{Diagnostic, SourceFile};
use steerdns_core::base::lock::lock_ignore_poison;

/// Holds the last parsed clusters.toml, which is parsed again only if its text or path changes. Uses about
/// five times as much memory as the text.
#[derive(Debug, Default)]
pub(super) struct ClustersParseCache(Mutex<Option<CachedParse>>);

#[derive(Debug)]
struct CachedParse {
    source: Arc<SourceFile>,
    file: ClustersConfig,
    diagnostics: Vec<Diagnostic>,
}

impl ClustersParseCache {
    /// Parses clusters.toml, or returns the cached result if its path and text are unchanged. Adds its
    /// diagnostics either way.
    pub(super) fn get_or_parse(
        &self,
        source: &Arc<SourceFile>,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> ClustersConfig {
        let mut cached = lock_ignore_poison(&self.0);
        let is_same =
            |cached: &CachedParse| (&cached.source.path, &cached.source.text) == (&source.path, &source.text);
        let parsed = match cached.take() {
            Some(cached) if is_same(&cached) => cached,
            _ => {
                let mut diagnostics = Vec::new();
                let file = clusters::parse_clusters_config(source, &mut diagnostics);
                CachedParse { source: Arc::clone(source), file, diagnostics }
            }
        };
        diagnostics.extend(parsed.diagnostics.iter().cloned());
        cached.insert(parsed).file.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unchanged_text_is_parsed_once_but_reports_diagnostics_each_time() {
        let cache = ClustersParseCache::default();
        let read = |path: &str, text: &str| {
            let source = Arc::new(SourceFile { path: path.into(), text: text.into() });
            let mut diagnostics = Vec::new();
            let file = cache.get_or_parse(&source, &mut diagnostics);
            (Arc::clone(&file.clusters[0].key.span.source), diagnostics.len())
        };
        let text = "[cluster.sin]\nplace = [1.35, 103.82]\nnodes = 3\n";
        let first = read("clusters.toml", text);
        let again = read("clusters.toml", text);
        assert!(Arc::ptr_eq(&first.0, &again.0));
        assert!(first.1 > 0 && first.1 == again.1);
        // Paths in the file are relative to its directory.
        assert!(!Arc::ptr_eq(&first.0, &read("other/clusters.toml", text).0));
        assert!(!Arc::ptr_eq(&first.0, &read("clusters.toml", &text.replace("sin", "fra")).0));
    }
}
