//! HTTPDNS in the form that clients in apps have from Alibaba: `/<account>/d?host=&ip=&query=4,6`. Any account will do.

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{RData, Record};
use hyper::StatusCode;
use serde_json::json;

use super::json::name;
use super::question::{Question, Resolved, client, resolve};
use super::{Asked, Context, Response, kept, made, said};
use crate::dns::zone::record::rtype;
use crate::io::net::answering::Respond;
use crate::places::cluster::IpFamily;

const JSON: &str = "application/json";

pub(super) async fn get<R: Respond>(context: &Context<R>, asked: &Asked) -> Response {
    let refused = |code: &str| made(StatusCode::FORBIDDEN, JSON, json!({ "code": code }).to_string().into());
    let host = asked.value("host").unwrap_or_default();
    let Ok(owner) = name(host) else { return refused("InvalidHost") };
    let Some(client) = client(asked.given("ip"), asked.client.ends.peer.ip()) else {
        return refused("InvalidIp");
    };
    let wanted = asked.given("query").unwrap_or("4");
    if !wanted.split(',').any(|part| matches!(part.trim(), "4" | "6")) {
        return refused("InvalidQuery");
    }
    let (mut body, mut ttl_s) = (json!({ "host": host }), u32::MAX);
    for (digit, key, family) in [("4", "ips", IpFamily::V4), ("6", "ipsv6", IpFamily::V6)] {
        if !wanted.split(',').any(|part| part.trim() == digit) {
            continue;
        }
        let qtype = if family == IpFamily::V4 { rtype::A } else { rtype::AAAA };
        let question = Question { name: owner.clone(), qtype, dnssec_ok: false, client };
        // An empty list would say that there are no addresses.
        let silent = || said(StatusCode::SERVICE_UNAVAILABLE, "there is no answer now");
        let Some(Resolved { message, ttl_s: holds_s }) = resolve(context, question, asked.client).await
        else {
            return silent();
        };
        match message.metadata.response_code {
            ResponseCode::NoError | ResponseCode::NXDomain => {}
            ResponseCode::Refused => return refused("InvalidHost"),
            _ => return silent(),
        }
        let address = |record: Record| match record.data {
            RData::A(v4) => Some(v4.0.to_string()),
            RData::AAAA(v6) => Some(v6.0.to_string()),
            _ => None,
        };
        body[key] = message.answers.into_iter().filter_map(address).collect();
        ttl_s = ttl_s.min(holds_s);
    }
    (body["ttl"], body["origin_ttl"]) = (ttl_s.into(), ttl_s.into());
    kept(JSON, ttl_s, body.to_string().into())
}
