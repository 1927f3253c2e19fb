//! Describes one eviction to its hook.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;

use super::claim::EvictionKey;
use super::hook::{EvictionCause, EvictionHook};
use crate::observability::alert::delivery::receiver::DeliveryMethod;
use crate::observability::alert::text::message::TOKEN_PLACEHOLDER;
use crate::observability::alert::text::template::BodyEscaping;

/// The placeholders of a hook's body.
pub const PLACEHOLDERS: [&str; 10] = [
    "hook",
    "cluster",
    "node",
    "address",
    "addresses",
    "cause",
    "reason",
    "services",
    "server",
    TOKEN_PLACEHOLDER,
];
/// The placeholders whose value is itself JSON, each with an example.
pub const RAW_JSON_PLACEHOLDERS: [(&str, &str); 2] = [("addresses", "[\"\"]"), ("services", "[\"\"]")];
pub const DEFAULT_BODY: &str = r#"{"version": 1, "hook": "{{hook}}", "cluster": "{{cluster}}", "node": "{{node}}", "address": "{{address}}", "addresses": {{addresses}}, "cause": "{{cause}}", "reason": "{{reason}}", "services": {{services}}, "server": "{{server}}"}"#;
/// The maximum number of services that a body lists. A node may serve thousands.
pub(super) const MAX_LISTED_SERVICES: usize = 50;

/// A request to disconnect the clients of one node.
#[derive(Clone, Debug, PartialEq)]
pub struct EvictionRequest {
    pub key: EvictionKey,
    /// The key under which clusters.toml defines the node's cluster.
    pub site: Arc<str>,
    pub hook: Arc<EvictionHook>,
    /// The node's addresses, in file order.
    pub addresses: Vec<IpAddr>,
    pub cause: EvictionCause,
    /// The additional wait after cached DNS responses have expired.
    pub delay: Duration,
    /// The override's reason or the health check's failure, in one line. It may contain text from the node.
    pub reason: String,
    /// The names of the node's services that the hook selects, without the final dot.
    pub services: Vec<String>,
}

impl EvictionRequest {
    /// Renders the body of the hook's HTTP request, or the standard input of its program. All values are
    /// escaped.
    pub fn render_body(&self, server: &str) -> String {
        let (template, escaping, token) = match &self.hook.delivery {
            DeliveryMethod::Webhook(endpoint, template, escaping) => {
                (template, *escaping, endpoint.token.as_ref())
            }
            DeliveryMethod::Exec(program) => (&program.body, BodyEscaping::Json, None),
            DeliveryMethod::Alertmanager(_) | DeliveryMethod::ChatBot(..) | DeliveryMethod::Email(_) => {
                return String::new();
            }
        };
        let lookup = |name: &str| match name {
            "hook" => Some(self.key.hook.to_string()),
            "cluster" => Some(self.site.to_string()),
            "node" => Some(self.key.node.to_string()),
            "address" => self.addresses.first().map(ToString::to_string),
            "addresses" => Some(json!(self.addresses).to_string()),
            "cause" => Some(self.cause.keyword().to_owned()),
            "reason" => Some(self.reason.clone()),
            "services" => Some(json!(self.services).to_string()),
            "server" => Some(server.to_owned()),
            TOKEN_PLACEHOLDER => token.map(|token| token.0.clone()),
            _ => None,
        };
        match escaping {
            BodyEscaping::Json => template.render_json(&lookup, &RAW_JSON_PLACEHOLDERS),
            BodyEscaping::Form => template.render_form(&lookup),
        }
    }
}
