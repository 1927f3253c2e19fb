//! Fetches the addresses that an external inventory lists for a cluster.
//!
//! ```text
//! fetch_inventory   one fetch, with a time limit
//!   http              GET, with the connection code of `notifier`   \__ Prometheus's target groups
//!   file              a local file                                  /
//!   dns               A and AAAA, or SRV records, with the resolver of `probe`
//! ```

mod dns;
mod file;
mod http;

use std::net::SocketAddr;
use std::time::Duration;

use steerdns_config::foreign::target_groups::{TargetList, TargetListSyntax, parse_target_groups};
use steerdns_core::topology::discovery::{DiscoverySource, NodeDiscovery};

/// The time limit for one fetch, including name resolution and parsing.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum size of a list, which allows 4 KiB of labels for each address of a full cluster.
const MAX_LIST_BYTES: usize = 1 << 20;

/// Does not check the addresses against the cluster's limits, such as its permitted networks. DNS queries go
/// to the resolvers in `discovery`, or else to `default_resolvers`, or else to the system's. An error
/// contains no secrets.
pub async fn fetch_inventory(
    discovery: &NodeDiscovery,
    default_resolvers: &[SocketAddr],
) -> Result<TargetList, String> {
    let resolvers =
        if discovery.resolvers.is_empty() { default_resolvers } else { discovery.resolvers.as_slice() };
    let fetch = async {
        match &discovery.source {
            DiscoverySource::Url(endpoint) => {
                parse_list(http::download_list(endpoint, discovery.interval).await?, TargetListSyntax::Json)
                    .await
            }
            DiscoverySource::File(path) => {
                let is_json =
                    path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("json"));
                let syntax = if is_json { TargetListSyntax::Json } else { TargetListSyntax::Yaml };
                parse_list(file::read_file(path).await?, syntax).await
            }
            DiscoverySource::DnsAddresses(name) => dns::list_addresses(name, resolvers).await,
            DiscoverySource::DnsSrv(name) => {
                dns::list_srv_targets(name, resolvers, &discovery.networks).await
            }
        }
    };
    let result = tokio::time::timeout(FETCH_TIMEOUT, fetch).await;
    result.unwrap_or_else(|_| Err(format!("timed out after {}s", FETCH_TIMEOUT.as_secs())))
}

/// Parses Prometheus's target groups on a blocking thread, so that a large list delays no other task.
async fn parse_list(bytes: Vec<u8>, syntax: TargetListSyntax) -> Result<TargetList, String> {
    let parsed = tokio::task::spawn_blocking(move || parse_target_groups(&bytes, syntax)).await;
    parsed.map_err(|error| format!("cannot parse the list: {error}"))?
}

fn oversized_message() -> String {
    format!("the list is larger than {} MiB", MAX_LIST_BYTES >> 20)
}
