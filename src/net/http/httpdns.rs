//! HTTPDNS in Alibaba's format, which clients in apps use: `/<account>/d?host=&ip=&query=4,6`. The account is
//! ignored.

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{RData, Record};
use hyper::StatusCode;
use serde_json::json;

use super::json::parse_domain_name;
use super::resolve::{HttpDnsQuestion, ResolvedResponse, resolve_question, select_client_subnet};
use super::{
    HttpConnectionContext, HttpRequestInfo, HttpResponse, build_response, privately_cacheable_response,
    text_response,
};
use steerdns_core::dns::zone::record::rtype;
use steerdns_core::topology::cluster::IpFamily;

const JSON_TYPE: &str = "application/json";

/// Resolves the `host` parameter and returns its addresses in Alibaba's HTTPDNS format.
pub(super) async fn handle_get(context: &HttpConnectionContext, request: &HttpRequestInfo) -> HttpResponse {
    let forbidden = |code: &str| {
        build_response(StatusCode::FORBIDDEN, JSON_TYPE, json!({ "code": code }).to_string().into())
    };

    let host = request.param("host").unwrap_or_default();
    let Ok(owner) = parse_domain_name(host) else { return forbidden("InvalidHost") };
    let Some(client) =
        select_client_subnet(request.non_empty_param("ip"), request.client.endpoints.peer.ip())
    else {
        return forbidden("InvalidIp");
    };
    let families = request.non_empty_param("query").unwrap_or("4");
    if !families.split(',').any(|part| matches!(part.trim(), "4" | "6")) {
        return forbidden("InvalidQuery");
    }

    let mut body = json!({ "host": host });
    let mut ttl_secs = u32::MAX;
    for (digit, key, family) in [("4", "ips", IpFamily::V4), ("6", "ipsv6", IpFamily::V6)] {
        if !families.split(',').any(|part| part.trim() == digit) {
            continue;
        }

        let qtype = if family == IpFamily::V4 { rtype::A } else { rtype::AAAA };
        let question =
            HttpDnsQuestion { name: owner.clone(), qtype, dnssec_ok: false, client_subnet: client };
        // An empty list would wrongly imply that there are no addresses.
        let unavailable =
            || text_response(StatusCode::SERVICE_UNAVAILABLE, "temporarily unable to resolve the hostname");
        let Some(ResolvedResponse { message, ttl_secs: answer_ttl_secs }) =
            resolve_question(context, question, request.client).await
        else {
            return unavailable();
        };
        match message.metadata.response_code {
            ResponseCode::NoError | ResponseCode::NXDomain => {}
            ResponseCode::Refused => return forbidden("InvalidHost"),
            _ => return unavailable(),
        }

        let address = |record: Record| match record.data {
            RData::A(v4) => Some(v4.0.to_string()),
            RData::AAAA(v6) => Some(v6.0.to_string()),
            _ => None,
        };
        body[key] = message.answers.into_iter().filter_map(address).collect();
        ttl_secs = ttl_secs.min(answer_ttl_secs);
    }

    body["ttl"] = ttl_secs.into();
    body["origin_ttl"] = ttl_secs.into();
    privately_cacheable_response(JSON_TYPE, ttl_secs, body.to_string().into())
}
