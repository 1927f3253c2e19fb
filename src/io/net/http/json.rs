//! HTTPDNS in the JSON of Google's and Cloudflare's resolvers.

use std::str::FromStr;

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{RData, Record, RecordType};
use hickory_proto::serialize::binary::BinEncodable;
use hyper::StatusCode;
use serde_json::{Value, json};

use super::question::{Question, client, resolve};
use super::{Asked, Context, Response, kept, said};
use crate::dns::wire::name::Name;
use crate::dns::zone::record::rtype;
use crate::files::text::idn;
use crate::files::zonefile::rdata::format_wire_rdata;
use crate::io::net::answering::Respond;

/// The longest text of a name: 255 octets, each written as an escape of four characters.
const NAME_MAX: usize = 1020;

pub(super) async fn get<R: Respond>(context: &Context<R>, asked: &Asked) -> Response {
    let question = match question(asked) {
        Ok(question) => question,
        Err(why) => return said(StatusCode::BAD_REQUEST, &why),
    };
    let asks = json!([{ "name": question.name.to_string(), "type": question.qtype }]);
    match resolve(context, question, asked.client).await {
        Some(resolved) => {
            let body = shown(asks, asked.value("edns_client_subnet"), &resolved.message);
            kept("application/dns-json", resolved.ttl_s, body.to_string().into())
        }
        None => {
            said(StatusCode::INTERNAL_SERVER_ERROR, "the answer has no form in JSON: ask by /dns-query?dns=")
        }
    }
}

fn question(asked: &Asked) -> Result<Question, String> {
    let name = name(asked.value("name").ok_or("`name` is missing")?)?;
    let qtype = asked.given("type").map_or(Ok(rtype::A), |text| {
        let upper = text.to_ascii_uppercase();
        let number = upper.strip_prefix("TYPE").unwrap_or(&upper).parse();
        number
            .or_else(|_| RecordType::from_str(&upper).map(u16::from))
            .map_err(|_| format!("`{text}` is no type"))
    })?;
    let named = asked.given("edns_client_subnet");
    let client = client(named, asked.client.ends.peer.ip())
        .ok_or_else(|| format!("`{}` is no network", named.unwrap_or_default()))?;
    let dnssec_ok = asked.value("do").is_some_and(|value| matches!(value, "1" | "true" | ""));
    Ok(Question { name, qtype, dnssec_ok, client })
}

/// A name as people and programs write it, always absolute.
pub(super) fn name(text: &str) -> Result<Name, String> {
    if text.len() > NAME_MAX {
        return Err("`name` is too long".into());
    }
    let ascii = if text.is_ascii() { None } else { idn::to_ascii_name(text) };
    Name::parse(ascii.as_deref().unwrap_or(text), Some(&Name::root()))
        .map_err(|fault| format!("`{text}`: {fault}"))
}

/// RDATA in the presentation format of master files, but texts without quotes.
fn data(data: &RData) -> String {
    let rtype = u16::from(data.record_type());
    match data {
        RData::Unknown { rdata, .. } => format_wire_rdata(rtype, &rdata.anything),
        RData::SVCB(_) | RData::HTTPS(_) => {
            data.to_bytes().map_or_else(|_| data.to_string(), |wire| format_wire_rdata(rtype, &wire))
        }
        _ => data.to_string(),
    }
}

fn shown(question: Value, client: Option<&str>, message: &Message) -> Value {
    let records = |records: &[Record]| -> Vec<Value> {
        let record = |record: &Record| {
            json!({
                "name": record.name.to_ascii(),
                "type": u16::from(record.record_type()),
                "TTL": record.ttl,
                "data": data(&record.data),
            })
        };
        records.iter().map(record).collect()
    };
    let (about, code) = (&message.metadata, message.metadata.response_code);
    let mut shown = json!({
        "Status": u16::from(code),
        "TC": about.truncation,
        "RD": true,
        "RA": false,
        "AD": about.authentic_data,
        "CD": false,
        "Question": question,
    });
    for (key, section) in [("Answer", &message.answers), ("Authority", &message.authorities)] {
        if !section.is_empty() {
            shown[key] = records(section).into();
        }
    }
    if let Some(client) = client {
        shown["edns_client_subnet"] = client.into();
    }
    if code == ResponseCode::Refused {
        shown["Comment"] = "this server has no such zone".into();
    }
    shown
}

#[cfg(test)]
mod tests {
    use hickory_proto::rr::Name;
    use hickory_proto::rr::rdata::svcb::{IpHint, SvcParamKey, SvcParamValue};
    use hickory_proto::rr::rdata::{A, HTTPS, NULL, SVCB};

    use super::*;

    #[test]
    fn data_is_shown_as_dig_shows_it() {
        let hint = SvcParamValue::Ipv4Hint(IpHint(vec![A::new(192, 0, 2, 11)]));
        let https = SVCB::new(1, Name::root(), vec![(SvcParamKey::Ipv4Hint, hint)]);
        assert_eq!(data(&RData::HTTPS(HTTPS(https))), "1 . ipv4hint=192.0.2.11");
        let unknown = |code, octets: &[u8]| RData::Unknown { code, rdata: NULL::with(octets.to_vec()) };
        assert_eq!(data(&unknown(RecordType::DNSKEY, &[1, 1, 3, 13, 0, 0, 0])), "257 3 13 AAAA");
        assert_eq!(data(&unknown(RecordType::Unknown(65280), &[1, 171])), "\\# 2 01 ab");
    }
}
