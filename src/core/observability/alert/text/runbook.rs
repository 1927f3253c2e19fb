//! Links each alert to its runbook page.

use std::sync::Arc;

use super::template::MessageTemplate;
use crate::observability::alert::condition::AlertKind;

/// The path of the bundled runbook in the source tree.
pub const DEFAULT_RUNBOOK_PATH: &str = "docs/runbook.md";
/// The only placeholder allowed in a runbook URL: the alert name.
pub const ALERT_PLACEHOLDER: &str = "alert";

/// The location of the runbook: either one page with a section per alert or, with `{{alert}}`, one page per
/// alert.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunbookLink(pub Arc<MessageTemplate>);

impl Default for RunbookLink {
    fn default() -> RunbookLink {
        RunbookLink(Arc::new(
            MessageTemplate::parse(DEFAULT_RUNBOOK_PATH, &[])
                .expect("the default runbook path has no placeholders"),
        ))
    }
}

impl RunbookLink {
    /// Returns the URL or path of the runbook entry for an alert kind. The fragment is the lowercase alert
    /// name, which is the anchor that GitHub and mdBook generate for a heading.
    pub(crate) fn link_for(&self, kind: AlertKind) -> String {
        let page = self.0.render(&|_| Some(kind.name().to_owned()));
        match self.0.has_placeholder(ALERT_PLACEHOLDER) || page.contains('#') || kind == AlertKind::Test {
            true => page,
            false => format!("{page}#{}", kind.name().to_ascii_lowercase()),
        }
    }

    pub(crate) fn http_url_for(&self, kind: AlertKind) -> Option<String> {
        Some(self.link_for(kind)).filter(|page| page.starts_with("https://") || page.starts_with("http://"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alert_links_to_its_own_section_or_page() {
        let url = |text: &str| {
            RunbookLink(MessageTemplate::parse(text, &[ALERT_PLACEHOLDER]).unwrap().into())
                .http_url_for(AlertKind::NodeDown)
        };
        assert_eq!(url("https://wiki/runbook.html").unwrap(), "https://wiki/runbook.html#nodedown");
        assert_eq!(url("https://wiki/dns/{{alert}}").unwrap(), "https://wiki/dns/NodeDown");
        assert_eq!(url("https://wiki/#/dns").unwrap(), "https://wiki/#/dns");
        assert_eq!(url(DEFAULT_RUNBOOK_PATH), None);
        assert_eq!(RunbookLink::default().link_for(AlertKind::AllDown), "docs/runbook.md#alldown");
    }
}
