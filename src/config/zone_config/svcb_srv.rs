//! Parses a service's `https`, `svcb` and `srv` settings, which define its HTTPS, SVCB and SRV records.

use crate::diagnostic::Diagnostic;
use crate::document::{ConfigValue, SpannedValue, TableReader};
use crate::text::wording::format_value;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::rtype;
use steerdns_core::steering::svcb_srv::BindingRecords;

/// SvcParamKeys (RFC 9460 §14.3.2).
const SVC_PARAM_ALPN: u16 = 1;
const SVC_PARAM_PORT: u16 = 3;

/// A parsed HTTPS, SVCB or SRV record of a service.
#[derive(Clone, Debug)]
pub struct RawServiceBinding {
    /// The record's owner: the service's own name, or one below it.
    pub owner: SpannedValue<Name>,
    /// HTTPS, SVCB or SRV.
    pub rtype: u16,
    /// Target and parameters.
    pub form: BindingRecords,
    /// How many clusters are listed after the first. `None` means one if clusters have names (`expose`),
    /// otherwise zero.
    pub extra_clusters: Option<SpannedValue<u8>>,
}

impl RawServiceBinding {
    pub(crate) fn rtype_name(&self) -> &'static str {
        match self.rtype {
            rtype::HTTPS => "HTTPS",
            rtype::SVCB => "SVCB",
            _ => "SRV",
        }
    }
}

/// Returns no bindings if the service has no valid `owner`.
pub(crate) fn parse_service_bindings(
    table: &mut TableReader<'_>,
    owner: Option<&Name>,
) -> Vec<RawServiceBinding> {
    let mut bindings = Vec::new();
    let values = [(rtype::HTTPS, table.take("https")), (rtype::SVCB, table.take("svcb"))];
    let srv = table.take("srv");
    let Some(owner) = owner else { return bindings };
    for (rtype, value) in values {
        bindings.extend(value.and_then(|value| parse_svcb_binding(rtype, &value, owner)));
    }
    if let Some(value) = srv {
        bindings.extend(parse_srv_bindings(&value, owner));
    }
    bindings
}

/// Parses a boolean, or a table of parameters. Returns `None` if it is `false` or invalid.
fn parse_svcb_binding(rtype: u16, value: &ConfigValue<'_>, owner: &Name) -> Option<RawServiceBinding> {
    let service_owner = || SpannedValue { value: owner.clone(), span: value.key_span.clone() };
    if !value.is_table() {
        let is_enabled = value.parse_bool()?;
        let form = BindingRecords::Svcb { target: [0].into(), params: [].into() };
        return is_enabled.then(|| RawServiceBinding {
            owner: service_owner(),
            rtype,
            form,
            extra_clusters: None,
        });
    }

    let mut table = value.parse_table(format!("`{}`", value.key))?;
    let prefix = table.take("name");
    let record_owner = match &prefix {
        Some(prefix) => parse_prefixed_owner(prefix, owner),
        None => Some(service_owner()),
    };
    let alpn = table.take("alpn").map(|value| encode_alpn(&value));
    let port = table.take("port").and_then(|value| value.parse_integer::<u16>());
    let extra_clusters = parse_extra_clusters(&mut table);
    table.finish();

    let mut params = Vec::new();
    if let Some(ids) = alpn.filter(|ids| !ids.is_empty()) {
        append_svc_param(&mut params, SVC_PARAM_ALPN, &ids);
    }
    if let Some(port) = port {
        append_svc_param(&mut params, SVC_PARAM_PORT, &port.to_be_bytes());
    }

    // RFC 9460 §2.5.2: the target `.` is the record's owner, and an owner like `_8443._https.play` has no
    // addresses.
    let target: Box<[u8]> = if prefix.is_none() { [0].into() } else { owner.as_wire().into() };
    let form = BindingRecords::Svcb { target, params: params.into() };
    Some(RawServiceBinding { owner: record_owner?, rtype, form, extra_clusters })
}

/// Parses one name such as `_rtmp._tcp`, a list of names, or a table with `names` and options.
fn parse_srv_bindings(value: &ConfigValue<'_>, owner: &Name) -> Vec<RawServiceBinding> {
    let mut port = None;
    let mut extra_clusters = None;
    let names = if value.is_table() {
        let Some(mut table) = value.parse_table("`srv`") else { return Vec::new() };
        let names = table.take_required("names");
        port = table.take("port").and_then(|value| value.parse_integer());
        extra_clusters = parse_extra_clusters(&mut table);
        table.finish();
        names.map(|names| names.parse_list()).unwrap_or_default()
    } else if value.is_list() {
        value.parse_list()
    } else {
        vec![value.clone()]
    };
    let bindings = names.iter().filter_map(|name| {
        let owner = parse_prefixed_owner(name, owner)?;
        let form = BindingRecords::Srv { port };
        let extra = extra_clusters.clone();
        Some(RawServiceBinding { owner, rtype: rtype::SRV, form, extra_clusters: extra })
    });
    bindings.collect()
}

/// Takes `next`. Returns `None` if the key is absent or invalid.
fn parse_extra_clusters(table: &mut TableReader<'_>) -> Option<SpannedValue<u8>> {
    let value = table.take("next")?;
    Some(value.with_span(value.parse_integer()?))
}

/// Parses underscore labels such as `_rtmp._tcp`, and prepends them to `owner` (RFC 2782, RFC 9460 §2.3).
fn parse_prefixed_owner(value: &ConfigValue<'_>, owner: &Name) -> Option<SpannedValue<Name>> {
    let text = value.parse_non_empty_string()?;
    let labels = text.split('.');
    let underscored = labels.clone().all(|label| label.len() > 1 && label.starts_with('_'));
    if !underscored || text.contains('\\') {
        value.report(value.invalid_value_error("labels that start with `_`, such as `_rtmp._tcp`"));
        return None;
    }
    if owner.is_wildcard() {
        let message = format!(
            "cannot add `{text}` below the wildcard `{owner}`: `*` must be the first label of a name"
        );
        value.report(
            Diagnostic::error(value.span.clone(), message)
                .with_hint("replace the wildcard with a separate service for each name"),
        );
        return None;
    }
    match Name::parse(text, Some(owner)) {
        Ok(name) => Some(value.with_span(name)),
        Err(error) => {
            value.report(Diagnostic::error(
                value.span.clone(),
                format!("invalid name `{}`: {error}", format_value(text)),
            ));
            None
        }
    }
}

/// Encodes the protocol IDs in `alpn` in wire format, each prefixed by its length (RFC 9460 §7.1.1).
fn encode_alpn(value: &ConfigValue<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for element in value.parse_list() {
        let Some(id) = element.parse_non_empty_string() else { continue };
        match u8::try_from(id.len()) {
            Ok(len) => {
                bytes.push(len);
                bytes.extend(id.as_bytes());
            }
            Err(_) => value.report(element.invalid_value_error("a protocol ID of at most 255 bytes")),
        }
    }
    bytes
}

/// Appends one SvcParam in wire format: key, length and value.
fn append_svc_param(params: &mut Vec<u8>, key: u16, value: &[u8]) {
    params.extend(key.to_be_bytes());
    params.extend((value.len() as u16).to_be_bytes());
    params.extend(value);
}
