//! Reads the gdnsd `admin_state` file, which holds operator overrides.

use std::path::{Path, PathBuf};

use super::LEDGER_RULES;
use crate::loader::{ImportFileLoader, matches_glob};
use crate::model::ImportedSite;
use crate::vscf;
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::foreign::value::SourceValue;
use steerdns_config::read::parent_directory;
use steerdns_config::text::wording::format_value;

/// The directory of `admin_state` if `state_dir` is not set and the configuration is in Debian's location.
const DEFAULT_STATE_DIR: &str = "/var/lib/gdnsd";
const DEFAULT_CONFIG_DIR: &str = "/etc/gdnsd";
const STATE_FILE_NAME: &str = "admin_state";

/// Overrides (`up` or `drain`) by key pattern. The last matching pattern wins. Each has its value in the file,
/// which is consumed when the pattern matches, so that overrides without an effect are reported.
#[derive(Default)]
pub(super) struct GdnsdAdminState(Vec<(String, &'static str, SourceValue)>);

impl GdnsdAdminState {
    /// Looks in `state_dir` or in the configuration directory. The result is empty if there is no such file.
    pub(super) fn load(
        root: &SourceValue,
        config: &Path,
        loader: &ImportFileLoader<'_>,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> GdnsdAdminState {
        let config_dir = parent_directory(config);
        let configured = root
            .get("options")
            .and_then(|options| options.get_str("state_dir"))
            .map(|path| config_dir.join(path));
        let default =
            || (config_dir == Path::new(DEFAULT_CONFIG_DIR)).then(|| PathBuf::from(DEFAULT_STATE_DIR));
        let directories = [configured.or_else(default), Some(config_dir.to_owned())];
        let paths = directories.into_iter().flatten().map(|directory| directory.join(STATE_FILE_NAME));
        let Some(path) = paths.into_iter().find(|path| loader.exists(path)) else {
            return GdnsdAdminState::default();
        };

        let parsed = loader
            .read_text(&path)
            .map_err(Diagnostic::global_error)
            .and_then(|source| vscf::parse_vscf(&source, loader));
        let states = match parsed {
            Ok(states) => states,
            Err(diagnostic) => {
                diagnostics.push(diagnostic);
                return GdnsdAdminState::default();
            }
        };
        loader.ledger.track(&states, &LEDGER_RULES);

        let verdict =
            |state: &SourceValue| match state.peek_text()?.split('/').next()?.to_ascii_uppercase().as_str() {
                // gdnsd still returns what is DOWN to clients that have nothing else.
                "DOWN" => Some("drain"),
                "UP" => Some("up"),
                _ => None,
            };
        for entry in states.entries().iter().filter(|entry| verdict(&entry.value).is_some()) {
            if entry.value.peek_text().is_some_and(|state| state.contains('/')) {
                let message = format!("the forced TTL of `{}` is not imported", format_value(&entry.key));
                let hint =
                    "an override in steerdns changes only the state; to change the TTL, edit the service";
                diagnostics.push(entry.value.warning(message, hint).omitting(1));
            }
        }

        let entries = states
            .entries()
            .iter()
            .filter_map(|entry| Some((entry.key.clone(), verdict(&entry.value)?, entry.value.clone())));
        GdnsdAdminState(entries.collect())
    }

    /// `key` is a datacenter (`geoip/www/fra`), or an address and service type (`192.0.2.1/http`).
    pub(super) fn find_override(&self, key: &str) -> Option<&'static str> {
        let mut found = None;
        for (_, verdict, value) in self.0.iter().filter(|(pattern, ..)| matches_glob(key, pattern)) {
            value.consume();
            found = Some(*verdict);
        }
        found
    }

    /// Drains the `sites` of a datacenter if the first of `keys` that has a state is DOWN. Warns if it is UP.
    pub(super) fn apply_datacenter_state(
        &self,
        keys: &[String],
        datacenter: &SourceValue,
        sites: &mut [ImportedSite],
        diagnostics: &mut Vec<Diagnostic>,
    ) {
        let Some((key, verdict)) = keys.iter().find_map(|key| Some((key, self.find_override(key)?))) else {
            return;
        };
        if verdict == "up" {
            let message = format!("`{} => UP` in {STATE_FILE_NAME} is not imported", format_value(key));
            let hint =
                "both servers omit the datacenter's failed nodes, but steerdns fails over if too few remain";
            diagnostics.push(datacenter.warning(message, hint).omitting(1));
            return;
        }

        for node in sites.iter_mut().flat_map(|site| &mut site.nodes) {
            node.override_state = Some((verdict, format!("`{key}` in gdnsd's {STATE_FILE_NAME}")));
        }
    }
}
