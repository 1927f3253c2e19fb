//! Identifies the provider's zone that a Terraform resource defines or refers to.
//!
//! A DNS name does not identify a zone, because a public and several private zones can share it. Route 53 and
//! Cloudflare zones have IDs. Google Cloud and Azure zones have names that are unique only within a project or
//! resource group.

use super::state::{TerraformResource, nested_blocks, string_attr, string_list_attr};
use crate::route53::parse_fqdn;
use steerdns_config::foreign::value::SourceValue;
use steerdns_core::dns::wire::name::Name;

/// The resource types of zones.
pub(super) const ZONE_TYPES: [&str; 5] = [
    "aws_route53_zone",
    "google_dns_managed_zone",
    "cloudflare_zone",
    "azurerm_dns_zone",
    "azurerm_private_dns_zone",
];
/// The resource types that attach a private Route 53 zone to a VPC.
pub(super) const VPC_ASSOCIATION_TYPES: [&str; 2] =
    ["aws_route53_zone_association", "aws_route53_vpc_association_authorization"];
/// The attributes by which a record refers to its zone.
const ZONE_REFERENCE_ATTRIBUTES: &str = "zone_id managed_zone zone_name";
/// A nameserver that Route 53 lists for every private zone, and for no public one.
const PRIVATE_ROUTE53_NAMESERVER: &str = "ns-0.awsdns-00.com";

/// The service that hosts a zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DnsProvider {
    Route53,
    CloudDns,
    AzureDns,
    AzurePrivateDns,
    Cloudflare,
}

/// Who can query a zone at its provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ZoneVisibility {
    Public,
    Private,
}

/// What a record says about its zone. All text is in lowercase.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ZoneReference {
    pub(super) provider: DnsProvider,
    /// The Google Cloud project or Azure resource group, if it is known.
    scope: Option<String>,
    /// The zone's ID or name. Empty if a plan does not know it yet.
    pub(super) key: String,
}

/// A zone resource or data source.
pub(super) struct ZoneDefinition<'s> {
    pub(super) resource: &'s TerraformResource,
    pub(super) provider: DnsProvider,
    pub(super) origin: Name,
    pub(super) visibility: ZoneVisibility,
    /// The Google Cloud project or Azure resource group, in lowercase, if it is known.
    scope: Option<String>,
    /// The IDs and names by which records can refer to the zone, in lowercase.
    keys: Vec<String>,
}

impl DnsProvider {
    fn from_resource(resource: &TerraformResource) -> DnsProvider {
        let prefixes = [
            ("aws_", DnsProvider::Route53),
            ("google_", DnsProvider::CloudDns),
            ("azurerm_private_", DnsProvider::AzurePrivateDns),
            ("azurerm_", DnsProvider::AzureDns),
        ];
        let found = prefixes.into_iter().find(|(prefix, _)| resource.resource_type.starts_with(prefix));
        found.map_or(DnsProvider::Cloudflare, |(_, provider)| provider)
    }

    /// Returns the visibility to assume for a zone that no file defines, or `None` if both are common.
    pub(super) fn default_visibility(self) -> Option<ZoneVisibility> {
        match self {
            DnsProvider::Route53 | DnsProvider::CloudDns => None,
            DnsProvider::AzureDns | DnsProvider::Cloudflare => Some(ZoneVisibility::Public),
            DnsProvider::AzurePrivateDns => Some(ZoneVisibility::Private),
        }
    }
}

impl ZoneReference {
    pub(super) fn from_record(record: &TerraformResource) -> ZoneReference {
        let key = normalize_key(string_attr(&record.value, ZONE_REFERENCE_ATTRIBUTES).unwrap_or_default());
        let (scope, key) = match split_managed_zone_path(&key) {
            Some((project, name)) => (Some(project.to_owned()), name.to_owned()),
            None => (find_scope(&record.value), key.clone()),
        };
        ZoneReference { provider: DnsProvider::from_resource(record), scope, key }
    }
}

impl<'s> ZoneDefinition<'s> {
    /// Returns `None` if `resource` is not a zone, or if its DNS name is unknown or invalid. `vpc_zone_ids`
    /// are the Route 53 zones that other resources attach to a VPC.
    pub(super) fn from_resource(
        resource: &'s TerraformResource,
        vpc_zone_ids: &[&str],
    ) -> Option<ZoneDefinition<'s>> {
        if !ZONE_TYPES.contains(&&*resource.resource_type) {
            return None;
        }
        let value = &resource.value;
        let provider = DnsProvider::from_resource(resource);
        let (origin_attributes, key_attributes) = match provider {
            DnsProvider::Route53 | DnsProvider::Cloudflare => ("zone name", "id zone_id"),
            DnsProvider::CloudDns => ("dns_name", "id name managed_zone_id"),
            DnsProvider::AzureDns | DnsProvider::AzurePrivateDns => ("name", "id name"),
        };
        let origin = parse_fqdn(string_attr(value, origin_attributes)?)?;
        let keys = key_attributes.split(' ').filter_map(|key| string_attr(value, key));
        let keys: Vec<String> = keys.map(normalize_key).collect();
        let is_private = provider == DnsProvider::AzurePrivateDns
            || has_private_settings(resource)
            || vpc_zone_ids.iter().any(|id| keys.contains(&normalize_key(id)));
        let visibility = if is_private { ZoneVisibility::Private } else { ZoneVisibility::Public };
        Some(ZoneDefinition { resource, provider, origin, visibility, scope: find_scope(value), keys })
    }

    /// The provider must match, and so must the scope if both sides specify one.
    pub(super) fn matches(&self, reference: &ZoneReference) -> bool {
        self.provider == reference.provider
            && self.keys.contains(&reference.key)
            && self.scope.as_ref().zip(reference.scope.as_ref()).is_none_or(|(own, other)| own == other)
    }

    /// Returns whether `other` describes the same zone at the provider, as a data source for a managed zone
    /// does.
    pub(super) fn is_same_zone(&self, other: &ZoneDefinition<'_>) -> bool {
        let id = self.resource.value.peek_str("id");
        (self.provider, &self.scope, &self.origin) == (other.provider, &other.scope, &other.origin)
            && id.is_some()
            && id == other.resource.value.peek_str("id")
    }
}

/// Returns whether the zone's attributes make it private, or may do so once a plan is applied.
fn has_private_settings(zone: &TerraformResource) -> bool {
    let value = &zone.value;
    // Other Cloudflare zone types stay unread, so that they are reported.
    let is_internal = ["full", "internal"].contains(&value.peek_str("type").unwrap_or_default())
        && value.get_str("type") == Some("internal");
    let is_reserved = |server: &&str| server.trim_end_matches('.') == PRIVATE_ROUTE53_NAMESERVER;
    let signs = [
        is_internal,
        !nested_blocks(value, "vpc").is_empty(),
        string_attr(value, "vpc_id").is_some(),
        value.is_enabled("private_zone"),
        string_list_attr(value, "name_servers").iter().any(is_reserved),
        string_attr(value, "visibility").is_some_and(|text| !text.eq_ignore_ascii_case("public")),
        zone.pending.iter().any(|key| ["vpc", "visibility", "private_zone"].contains(&key.as_str())),
    ];
    signs.contains(&true)
}

/// Lowercases `key`, and removes the optional `/hostedzone/` prefix and trailing dot.
fn normalize_key(key: &str) -> String {
    key.trim_start_matches("/hostedzone/").trim_end_matches('.').to_ascii_lowercase()
}

/// Returns the project and the zone name in a lowercase Google Cloud resource path or URL, such as
/// `projects/shop/managedzones/main/rrsets/…`.
fn split_managed_zone_path(path: &str) -> Option<(&str, &str)> {
    let (project, zone) = path.split_once("/managedzones/")?;
    Some((project.rsplit('/').next()?, zone.split('/').next()?))
}

/// Returns the Google Cloud project or Azure resource group of a Terraform resource, in lowercase.
fn find_scope(value: &SourceValue) -> Option<String> {
    string_attr(value, "project resource_group_name").map(str::to_ascii_lowercase).or_else(|| {
        let id = value.peek_str("id")?.to_ascii_lowercase();
        split_managed_zone_path(&id).map(|(project, _)| project.to_owned())
    })
}
