//! Formats the values of octoDNS records in master file syntax.

use super::encode_name;
use crate::zonefile::format_txt_strings;
use steerdns_config::foreign::value::{SourceContent, SourceValue};
use steerdns_config::text::wording::format_value;

/// A YAML table, as for MX or SRV, is written in the field order of `record_type`.
pub(super) fn format_rdata(record_type: &str, value: &SourceValue) -> Result<String, String> {
    if let Some(text) = value.as_str() {
        let is_name = matches!(record_type, "CNAME" | "DNAME" | "NS" | "PTR");
        return Ok(if is_name { qualify_name(text) } else { text.to_owned() });
    }

    let keys = field_keys(record_type, value)
        .filter(|_| matches!(value.content, SourceContent::Table(_)))
        .ok_or_else(|| format!("{} is not supported as a value of this type", value.describe()))?;
    let mut fields = Vec::new();
    for key in keys.split_whitespace() {
        let text = key.split('|').find_map(|key| value.get_str(key));
        fields.push(match (record_type, key, text) {
            ("CAA", "flags", None) => "0".to_owned(),
            (_, _, None) => {
                return Err(format!("missing required key `{}`", key.split('|').next().unwrap_or(key)));
            }
            ("CAA", "value", Some(text))
            | ("URI", "target", Some(text))
            | ("NAPTR", "flags" | "service" | "regexp", Some(text)) => quote(text),
            ("LOC", "altitude" | "size" | "precision_horz" | "precision_vert", Some(text)) => {
                format!("{text}m")
            }
            (_, "exchange|value" | "replacement" | "target" | "targetname", Some(text)) => qualify_name(text),
            (_, _, Some(text)) => encode_name(text),
        });
    }

    if matches!(record_type, "HTTPS" | "SVCB") {
        for param in value.get("svcparams").map_or_default(SourceValue::entries) {
            let text = param.value.string_elements().join(",");
            if param.value.elements().iter().any(|element| element.peek_text().is_none()) {
                return Err(format!("invalid value for `{}` in `svcparams`", format_value(&param.key)));
            }
            fields.push(if text.is_empty() {
                param.key.clone()
            } else {
                format!("{}={}", param.key, quote(&text))
            });
        }
    }
    Ok(fields.join(" "))
}

/// Returns the ASCII form of a domain `name` in an octoDNS value, with a trailing dot if it has several labels.
/// A `lenient` zone may omit that dot, and DNS providers still treat the name as fully qualified.
pub(super) fn qualify_name(name: &str) -> String {
    let name = encode_name(name);
    if name.contains('.') && !name.ends_with('.') { format!("{name}.") } else { name }
}

/// Formats the `text` of an octoDNS TXT or SPF value as quoted strings of at most 255 bytes. Like octoDNS,
/// joins a value that is already written as quoted strings.
pub(super) fn format_text(text: &str) -> String {
    let unquoted = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(text);
    format_txt_strings(&unquoted.replace("\" \"", ""))
}

/// Returns the space-separated keys of an octoDNS `value` of `record_type`, in master file order. `|` separates
/// alternative names of a key. Returns `None` if values of that type are not tables.
fn field_keys(record_type: &str, value: &SourceValue) -> Option<&'static str> {
    Some(match record_type {
        "CAA" => "flags tag value",
        // Old octoDNS releases gave these fields the names of DNSKEY fields.
        "DS" if value.get("public_key").is_some() => "flags protocol algorithm public_key",
        "DS" => "key_tag algorithm digest_type digest",
        "HTTPS" | "SVCB" => "svcpriority targetname",
        "LOC" => {
            "lat_degrees lat_minutes lat_seconds lat_direction long_degrees long_minutes long_seconds \
             long_direction altitude size precision_horz precision_vert"
        }
        "MX" => "preference|priority exchange|value",
        "NAPTR" => "order preference flags service regexp replacement",
        "SRV" => "priority weight port target",
        "SSHFP" => "algorithm fingerprint_type fingerprint",
        "TLSA" => "certificate_usage selector matching_type certificate_association_data",
        "URI" => "priority weight target",
        _ => return None,
    })
}

/// Puts `text` in double quotes. Backslashes are kept, because octoDNS treats them as master file escapes.
fn quote(text: &str) -> String {
    format!("\"{}\"", text.replace('"', "\\\""))
}
