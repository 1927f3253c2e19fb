//! Queries resolvers in the listed order, as the C library does: a later one counts only if the earlier ones
//! fail. hickory's own pool queries two at once, and accepts the quickest REFUSED or NXDOMAIN.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use hickory_resolver::TokioResolver;
use hickory_resolver::lookup::Lookup;
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::op::ResponseCode;
use hickory_resolver::proto::rr::RecordType;

#[derive(Clone)]
pub(super) struct OrderedResolver(Vec<Arc<UpstreamResolver>>);

struct UpstreamResolver {
    resolver: TokioResolver,
    /// Whether the latest query timed out.
    is_silent: AtomicBool,
}

impl OrderedResolver {
    /// Each of `resolvers` has one server.
    pub(super) fn new(resolvers: Vec<TokioResolver>) -> OrderedResolver {
        let wrap = |resolver| Arc::new(UpstreamResolver { resolver, is_silent: AtomicBool::new(false) });
        OrderedResolver(resolvers.into_iter().map(wrap).collect())
    }

    /// Goes through the list a second time if all resolvers fail, like the C library's default `attempts`.
    pub(super) async fn lookup(&self, name: &str, rtype: RecordType) -> Result<Lookup, NetError> {
        let result = self.lookup_once(name, rtype).await;
        if answer_rcode(&result).is_some() { result } else { self.lookup_once(name, rtype).await }
    }

    /// A silent resolver is still queried, but delays the result only if no other finds the name.
    async fn lookup_once(&self, name: &str, rtype: RecordType) -> Result<Lookup, NetError> {
        let mut silent_queries = Vec::new();
        let mut result = Err(NetError::Timeout);
        for upstream in &self.0 {
            let query = Arc::clone(upstream).lookup(name.to_owned(), rtype);
            if upstream.is_silent.load(Relaxed) {
                silent_queries.push(tokio::spawn(query));
                continue;
            }
            result = query.await;
            match answer_rcode(&result) {
                Some(ResponseCode::NoError) => return result,
                Some(_) => break,
                None => {}
            }
        }
        for query in silent_queries {
            if let Ok(earlier) = query.await
                && answer_rcode(&earlier).is_some()
            {
                return earlier;
            }
        }
        result
    }
}

impl UpstreamResolver {
    async fn lookup(self: Arc<Self>, name: String, rtype: RecordType) -> Result<Lookup, NetError> {
        let result = self.resolver.lookup(name.as_str(), rtype).await;
        self.is_silent.store(matches!(result, Err(NetError::Timeout)), Relaxed);
        result
    }
}

/// Returns NOERROR or NXDOMAIN, or `None` if the resolver failed or returned a referral (RFC 2308 §2.2.1).
pub(super) fn answer_rcode(result: &Result<Lookup, NetError>) -> Option<ResponseCode> {
    match result {
        Ok(_) => Some(ResponseCode::NoError),
        Err(NetError::Dns(DnsError::NoRecordsFound(negative))) => match negative.response_code {
            ResponseCode::NoError if negative.soa.is_none() && negative.ns.is_some() => None,
            rcode => Some(rcode),
        },
        Err(_) => None,
    }
}
