//! Requests to explain an answer, from the command line or to a running server.

use std::net::IpAddr;
use std::time::Instant;

use crate::dns::wire::edns::ClientSubnet;
use crate::dns::wire::name::Name;
use crate::health::quality::PathQualityByFamily;
use crate::insight::explain::{AnswerExplanation, ExplainContext, explain_name};
use crate::io::clock::unix_now;
use crate::places::cluster::IpFamily;
use crate::places::geo::subnet_locations::SubnetLocations;
use crate::serving::snapshot::Snapshot;

/// A query whose answer is to be explained.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Asked {
    /// The queried name, absolute.
    pub name: Name,
    /// The family: A or AAAA.
    pub family: IpFamily,
    /// The client subnet of the query: address and prefix length.
    pub client: Option<(IpAddr, u8)>,
    /// The resolver.
    pub resolver: IpAddr,
    /// Whether the result is JSON; else text.
    pub json: bool,
}

impl Asked {
    /// Parses the query string that [`Asked::query`] writes.
    ///
    /// # Errors
    /// A sentence that names the missing or invalid parameter.
    pub fn parse(query: &str) -> Result<Asked, String> {
        let value = |key: &str| {
            let pairs = form_urlencoded::parse(query.as_bytes());
            let values = pairs.filter(|(name, value)| name == key && !value.is_empty());
            values.last().map(|(_, value)| value.into_owned())
        };
        let name = value("name").ok_or("`name` is missing")?;
        let name = Name::parse(&name, Some(&Name::root())).map_err(|error| format!("`{name}`: {error}"))?;
        let family = match value("type").unwrap_or_default().to_ascii_uppercase().as_str() {
            "" | "A" => IpFamily::V4,
            "AAAA" => IpFamily::V6,
            other => return Err(format!("`{other}` is not steered: A and AAAA are")),
        };
        let client = value("client").map(|client| network(&client)).transpose()?;
        let resolver = value("resolver").unwrap_or_else(|| "127.0.0.1".into());
        let resolver = resolver.parse().map_err(|_| format!("`{resolver}` is not an address"))?;
        Ok(Asked { name, family, client, resolver, json: value("format").as_deref() != Some("text") })
    }

    /// Writes the request as a query string.
    pub fn query(&self) -> String {
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.append_pair("name", &self.name.to_string()).append_pair("type", self.family.rtype());
        query.append_pair("resolver", &self.resolver.to_string());
        query.append_pair("format", if self.json { "json" } else { "text" });
        if let Some((address, bits)) = self.client {
            query.append_pair("client", &format!("{address}/{bits}"));
        }
        query.finish()
    }

    /// Explains the answer. `located` has what the sources of places know of an address, or why they cannot be used. `ways` are the measured
    /// paths to the clusters, in order; empty if there are none.
    ///
    /// # Errors
    /// A sentence, if the name is not steered.
    pub fn explain(
        &self,
        snapshot: &Snapshot,
        located: impl FnOnce(IpAddr) -> Result<SubnetLocations, String>,
        ways: &[PathQualityByFamily],
        now: Instant,
    ) -> Result<AnswerExplanation, String> {
        let plan = &*snapshot.plan;
        let service = snapshot.find_service(&self.name, self.family)?;
        let subnet = self.client.and_then(|(address, bits)| ClientSubnet::new(address, bits));
        let located = located(plan.located_address(service.route, subnet.as_ref(), self.resolver));
        let beside =
            ExplainContext { vicinity: located.as_ref().ok(), paths: ways, unix_time: Some(unix_now()) };
        let explanation = explain_name(service, &self.name, subnet.as_ref(), self.resolver, now, &beside);
        Ok(AnswerExplanation { location_error: located.err().unwrap_or_default(), ..explanation })
    }

    /// Formats an explanation as requested.
    pub fn shown(&self, explanation: &AnswerExplanation) -> String {
        if self.json {
            serde_json::to_string_pretty(explanation).unwrap_or_default() + "\n"
        } else {
            format!("{explanation}\n")
        }
    }
}

/// Parses a client: a network, or an address, of which resolvers send the /24 or /56.
fn network(text: &str) -> Result<(IpAddr, u8), String> {
    let wrong = || format!("`{text}` is not an address or network");
    let (address, bits) = match text.split_once('/') {
        Some((address, bits)) => (address, Some(bits.parse().map_err(|_| wrong())?)),
        None => (text, None),
    };
    let address: IpAddr = address.parse().map_err(|_| wrong())?;
    let (usual, most) = if address.is_ipv4() { (24, 32) } else { (56, 128) };
    let bits = bits.unwrap_or(usual);
    if bits > most { Err(wrong()) } else { Ok((address, bits)) }
}
