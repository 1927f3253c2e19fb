//! Parses and runs `explain` requests, from the command line or the admin API.

use std::net::IpAddr;
use std::time::Instant;

use super::requests::parse_flag;
use crate::clock::unix_now;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::dns::wire::edns::ClientSubnet;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::health::quality::PathQualityByFamily;
use steerdns_core::observability::explain::{AnswerExplanation, ExplainContext, explain_name};
use steerdns_core::topology::cluster::IpFamily;
use steerdns_core::topology::geo::subnet_locations::SubnetLocations;

/// A request to explain the answer to a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExplainRequest {
    /// The absolute query name.
    pub name: Name,
    pub family: IpFamily,
    /// The client subnet of the query: address and prefix length.
    pub client: Option<(IpAddr, u8)>,
    pub resolver: IpAddr,
    /// Whether to format the result as JSON instead of text.
    pub json: bool,
    /// Whether the text lists all clusters with their nodes, as JSON always does.
    pub all: bool,
}

impl ExplainRequest {
    /// The inverse of [`ExplainRequest::to_query_string`].
    pub fn from_query_string(query: &str) -> Result<ExplainRequest, String> {
        let param = |key: &str| {
            let pairs = form_urlencoded::parse(query.as_bytes());
            let values = pairs.filter(|(name, param)| name == key && !param.is_empty());
            values.last().map(|(_, param)| param.into_owned())
        };
        let name = param("name").ok_or("missing required parameter `name`")?;
        let name = Name::parse(&name, Some(&Name::root()))
            .map_err(|error| format!("invalid name `{name}`: {error}"))?;
        let family = match param("type").unwrap_or_default().to_ascii_uppercase().as_str() {
            "" | "A" => IpFamily::V4,
            "AAAA" => IpFamily::V6,
            other => return Err(format!("unsupported record type `{other}`: expected A or AAAA")),
        };
        let client = param("client").map(|client| parse_client_subnet(&client)).transpose()?;
        let resolver = param("resolver").unwrap_or_else(|| "127.0.0.1".into());
        let resolver = resolver.parse().map_err(|_| format!("invalid resolver address `{resolver}`"))?;
        let all = param("all").unwrap_or_default();
        let all = parse_flag(&all)
            .ok_or_else(|| format!("invalid `all`: expected `true` or `false`, found `{all}`"))?;
        Ok(ExplainRequest {
            name,
            family,
            client,
            resolver,
            json: param("format").as_deref() != Some("text"),
            all,
        })
    }

    pub fn to_query_string(&self) -> String {
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.append_pair("name", &self.name.to_string()).append_pair("type", self.family.rtype());
        query.append_pair("resolver", &self.resolver.to_string());
        query.append_pair("format", if self.json { "json" } else { "text" });
        if let Some((address, prefix_len)) = self.client {
            query.append_pair("client", &format!("{address}/{prefix_len}"));
        }
        if self.all {
            query.append_pair("all", "true");
        }
        query.finish()
    }

    /// `locate` returns the GeoIP data around an address, or why the sources are unusable. `paths` is in
    /// cluster order, and empty if there are no measurements. Fails if the name is not a steered service.
    pub fn explain(
        &self,
        snapshot: &Snapshot,
        locate: impl FnOnce(IpAddr) -> Result<SubnetLocations, String>,
        paths: &[PathQualityByFamily],
        now: Instant,
    ) -> Result<AnswerExplanation, String> {
        let plan = &*snapshot.plan;
        let service = snapshot.find_service(&self.name, self.family)?;
        let subnet = self.client.and_then(|(address, prefix_len)| ClientSubnet::new(address, prefix_len));
        let location = locate(plan.located_address(service.route, subnet.as_ref(), self.resolver));
        let context = ExplainContext {
            vicinity: location.as_ref().ok(),
            paths,
            unix_time: Some(unix_now()),
            is_aaaa_query: self.family == IpFamily::V6,
        };
        let explanation = explain_name(service, &self.name, subnet.as_ref(), self.resolver, now, &context);
        Ok(AnswerExplanation { location_error: location.err().unwrap_or_default(), ..explanation })
    }

    pub fn format_explanation(&self, explanation: &AnswerExplanation) -> String {
        if self.json {
            serde_json::to_string_pretty(explanation).unwrap_or_default() + "\n"
        } else if self.all {
            format!("{explanation}\n")
        } else {
            explanation.to_brief_text() + "\n"
        }
    }
}

/// Parses a client prefix or address into an address and prefix length. A bare address gets /24 or /56, as
/// resolvers send it.
fn parse_client_subnet(text: &str) -> Result<(IpAddr, u8), String> {
    let invalid = || format!("invalid client `{text}`: expected an IP address or prefix");
    let (address, prefix_len) = match text.split_once('/') {
        Some((address, prefix_len)) => (address, Some(prefix_len.parse().map_err(|_| invalid())?)),
        None => (text, None),
    };
    let address: IpAddr = address.parse().map_err(|_| invalid())?;
    let (default_len, max_len) = if address.is_ipv4() { (24, 32) } else { (56, 128) };
    let prefix_len = prefix_len.unwrap_or(default_len);
    if prefix_len > max_len { Err(invalid()) } else { Ok((address, prefix_len)) }
}
