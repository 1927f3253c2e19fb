//! HTTPDNS in the JSON format of Google's and Cloudflare's resolvers.

use std::str::FromStr;

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{RData, Record, RecordType};
use hickory_proto::serialize::binary::BinEncodable;
use hyper::StatusCode;
use serde_json::{Value, json};

use super::resolve::{HttpDnsQuestion, resolve_question, select_client_subnet};
use super::{
    HttpConnectionContext, HttpRequestInfo, HttpResponse, privately_cacheable_response, text_response,
};
use steerdns_config::text::idn;
use steerdns_config::zonefile::rdata::format_wire_rdata;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::rtype;

/// The maximum length of a name as text: 255 bytes, each as a four-character escape.
const MAX_NAME_TEXT_LEN: usize = 1020;

/// Answers the DNS question in the query parameters in the DNS JSON format.
pub(super) async fn handle_get(context: &HttpConnectionContext, request: &HttpRequestInfo) -> HttpResponse {
    let question = match parse_question(request) {
        Ok(question) => question,
        Err(reason) => return text_response(StatusCode::BAD_REQUEST, &reason),
    };
    let question_json = json!([{ "name": question.name.to_string(), "type": question.qtype }]);
    match resolve_question(context, question, request.client).await {
        Some(resolved) => {
            let body =
                response_to_json(question_json, request.param("edns_client_subnet"), &resolved.message);
            privately_cacheable_response("application/dns-json", resolved.ttl_secs, body.to_string().into())
        }
        None => text_response(
            StatusCode::INTERNAL_SERVER_ERROR,
            "cannot convert the DNS response to JSON; use /dns-query?dns= instead",
        ),
    }
}

/// Builds a question from the `name`, `type`, `edns_client_subnet` and `do` parameters. The error is a
/// message for the client.
fn parse_question(request: &HttpRequestInfo) -> Result<HttpDnsQuestion, String> {
    let name = parse_domain_name(request.param("name").ok_or("missing parameter `name`")?)?;
    let qtype = request.non_empty_param("type").map_or(Ok(rtype::A), |text| {
        let upper = text.to_ascii_uppercase();
        let number = upper.trim_prefix("TYPE").parse();
        number
            .or_else(|_| RecordType::from_str(&upper).map(u16::from))
            .map_err(|_| format!("unknown record type `{text}`"))
    })?;
    let subnet_param = request.non_empty_param("edns_client_subnet");
    let client = select_client_subnet(subnet_param, request.client.endpoints.peer.ip()).ok_or_else(|| {
        format!(
            "invalid `edns_client_subnet`: expected an IP address or CIDR prefix, found `{}`",
            subnet_param.unwrap_or_default()
        )
    })?;
    let dnssec_ok = request.param("do").is_some_and(|value| matches!(value, "1" | "true" | ""));
    Ok(HttpDnsQuestion { name, qtype, dnssec_ok, client_subnet: client })
}

/// Parses a domain name from a request, converting an internationalized name to ASCII. The name is always
/// treated as absolute.
pub(super) fn parse_domain_name(text: &str) -> Result<Name, String> {
    if text.len() > MAX_NAME_TEXT_LEN {
        return Err("`name` is too long".into());
    }
    let ascii = if text.is_ascii() { None } else { idn::to_ascii_name(text) };
    Name::parse(ascii.as_deref().unwrap_or(text), Some(&Name::root()))
        .map_err(|error| format!("invalid name `{text}`: {error}"))
}

/// Formats RDATA in zone file presentation format, except that text strings are not quoted.
fn format_rdata(data: &RData) -> String {
    let rtype = u16::from(data.record_type());
    match data {
        RData::Unknown { rdata, .. } => format_wire_rdata(rtype, &rdata.anything),
        RData::SVCB(_) | RData::HTTPS(_) => {
            data.to_bytes().map_or_else(|_| data.to_string(), |wire| format_wire_rdata(rtype, &wire))
        }
        _ => data.to_string(),
    }
}

/// Converts a DNS response to the DNS JSON format, echoing `question` and `client_subnet`.
fn response_to_json(question: Value, client_subnet: Option<&str>, message: &Message) -> Value {
    let records = |records: &[Record]| -> Vec<Value> {
        let record = |record: &Record| {
            json!({
                "name": record.name.to_ascii(),
                "type": u16::from(record.record_type()),
                "TTL": record.ttl,
                "data": format_rdata(&record.data),
            })
        };
        records.iter().map(record).collect()
    };

    let metadata = &message.metadata;
    let code = message.metadata.response_code;
    let mut body = json!({
        "Status": u16::from(code),
        "TC": metadata.truncation,
        "RD": true,
        "RA": false,
        "AD": metadata.authentic_data,
        "CD": false,
        "Question": question,
    });

    for (key, section) in [("Answer", &message.answers), ("Authority", &message.authorities)] {
        if !section.is_empty() {
            body[key] = records(section).into();
        }
    }
    if let Some(client_subnet) = client_subnet {
        body["edns_client_subnet"] = client_subnet.into();
    }
    if code == ResponseCode::Refused {
        body["Comment"] = "this server is not authoritative for the requested name".into();
    }
    body
}

#[cfg(test)]
mod tests {
    use hickory_proto::rr::Name;
    use hickory_proto::rr::rdata::svcb::{IpHint, SvcParamKey, SvcParamValue};
    use hickory_proto::rr::rdata::{A, HTTPS, NULL, SVCB};

    use super::*;

    #[test]
    fn rdata_is_formatted_like_dig() {
        let hint = SvcParamValue::Ipv4Hint(IpHint(vec![A::new(192, 0, 2, 11)]));
        let https = SVCB::new(1, Name::root(), vec![(SvcParamKey::Ipv4Hint, hint)]);
        assert_eq!(format_rdata(&RData::HTTPS(HTTPS(https))), "1 . ipv4hint=192.0.2.11");
        let unknown = |code, bytes: &[u8]| RData::Unknown { code, rdata: NULL::with(bytes.to_vec()) };
        assert_eq!(format_rdata(&unknown(RecordType::DNSKEY, &[1, 1, 3, 13, 0, 0, 0])), "257 3 13 AAAA");
        assert_eq!(format_rdata(&unknown(RecordType::Unknown(65280), &[1, 171])), "\\# 2 01 ab");
    }
}
