//! Collects a [`DelegationSurvey`]. Each step queries its servers concurrently.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::op::{Message, ResponseCode};
use hickory_resolver::proto::rr::{self, RData, Record, RecordType};
use tokio::net::{TcpStream, UdpSocket};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::dns::exchange_over_tcp;
use super::ordered_resolver::OrderedResolver;
use super::resolve::build_resolver;
use super::tcp::has_route;
use steerdns_core::base::io_error::describe_error;
use steerdns_core::base::ip::unspecified_address;
use steerdns_core::dns::delegation::{
    AnswerValue, DelegationSurvey, KeyRdatas, NameserverResponses, NameserverSet, ParentReferral, ServedKeys,
    SurveyFailure, SurveyQuery, SurveyedAnswer, expected_nameserver_answers,
};
use steerdns_core::dns::wire::client::{OutgoingQuery, ResponseParseError};
use steerdns_core::dns::wire::name::Name;
use steerdns_core::health::check::DnsCheckTransport;

/// Allows for one lost SYN on an intercontinental path.
const STEP_TIMEOUT: Duration = Duration::from_millis(2200);
const RETRANSMIT_INTERVAL: Duration = Duration::from_millis(600);
/// The most names or addresses that one step queries. The largest real delegations have 26 addresses.
const MAX_STEP_TARGETS: usize = 64;
const MAX_DATAGRAM_BYTES: usize = 4096;

/// `configured` are the nameservers in the zone's file, and all nameservers are queried at `port`. Empty
/// `resolvers` selects the system's. An error says why the parent's nameservers were not found.
pub async fn survey_delegation(
    origin: &Name,
    configured: &NameserverSet,
    services: &[SurveyQuery],
    resolvers: &[SocketAddr],
    port: u16,
) -> Result<DelegationSurvey, String> {
    let resolver =
        build_resolver(resolvers).map_err(|error| format!("cannot create a DNS resolver: {error}"))?;
    let parents = find_parent_addresses(&resolver, origin).await?;
    let parents = query_each(parents, |ip| query_parent(SocketAddr::new(ip, port), origin.clone())).await;
    let unix_secs = crate::clock::unix_now().as_secs() as u32;
    let mut survey = DelegationSurvey { parents, unix_secs, ..DelegationSurvey::default() };

    let mut hosts = configured.clone();
    for (host, glue) in survey.referrals().flat_map(|referral| &referral.nameservers) {
        hosts.entry(host.clone()).or_default().extend(glue);
    }
    survey.aliased_hosts = resolve_missing_addresses(&resolver, &mut hosts).await;
    survey.hosts = hosts;

    let has_ds = survey.referrals().any(|referral| !referral.ds.is_empty());
    survey.servers = query_each(list_addresses(&survey.hosts), |ip| {
        let server = SocketAddr::new(ip, port);
        let origin = origin.clone();
        async move {
            let keys =
                async { if has_ds { query_keys(server, &origin).await } else { Ok(ServedKeys::default()) } };
            let (udp, tcp, keys) = tokio::join!(
                query_soa(server, &origin, DnsCheckTransport::Udp),
                query_soa(server, &origin, DnsCheckTransport::Tcp),
                keys
            );
            NameserverResponses { udp, tcp, keys }
        }
    })
    .await;

    let expected = [services.to_vec(), expected_nameserver_answers(origin, configured)].concat();
    let servers = list_authoritative_servers(&survey);
    survey.answers =
        query_each(servers, |ip| query_answers(SocketAddr::new(ip, port), expected.clone())).await;
    Ok(survey)
}

fn list_authoritative_servers(survey: &DelegationSurvey) -> BTreeSet<IpAddr> {
    let own = survey.servers.iter().filter(|(_, responses)| responses.udp.is_ok());
    let parents =
        survey.parents.iter().filter(|(_, result)| result.as_ref().is_ok_and(|parent| parent.serves_child));
    own.map(|(ip, _)| *ip).chain(parents.map(|(ip, _)| *ip)).collect()
}

pub(super) async fn find_parent_addresses(
    resolver: &OrderedResolver,
    origin: &Name,
) -> Result<BTreeSet<IpAddr>, String> {
    let mut parents = find_parent_nameservers(resolver, origin).await?;
    resolve_missing_addresses(resolver, &mut parents).await;
    Ok(list_addresses(&parents))
}

/// The parent zone is the closest ancestor that has NS records.
async fn find_parent_nameservers(resolver: &OrderedResolver, origin: &Name) -> Result<NameserverSet, String> {
    for ancestor in std::iter::successors(origin.parent(), Name::parent) {
        let name = ancestor.to_string();
        let nameservers = match resolver.lookup(name.as_str(), RecordType::NS).await {
            Ok(lookup) => read_nameservers(&ancestor, lookup.answers(), &[]),
            Err(NetError::Dns(DnsError::NoRecordsFound(_))) => continue,
            Err(error) => return Err(format!("the NS query for `{name}` failed ({error})")),
        };
        if !nameservers.is_empty() {
            return Ok(nameservers);
        }
    }
    Err("the resolver returned no NS records".into())
}

/// Returns the hosts that turn out to be aliases.
async fn resolve_missing_addresses(resolver: &OrderedResolver, hosts: &mut NameserverSet) -> BTreeSet<Name> {
    let missing = hosts.iter().filter(|(_, addresses)| addresses.is_empty());
    let missing: BTreeSet<Name> = missing.map(|(host, _)| host.clone()).collect();
    let mut aliased = BTreeSet::new();
    for (host, records) in query_each(missing, |host| resolve_host(resolver.clone(), host.to_string())).await
    {
        if records.iter().any(|record| matches!(record.data, RData::CNAME(_))) {
            aliased.insert(host.clone());
        }
        hosts.insert(host, records.iter().filter_map(|record| record.data.ip_addr()).collect());
    }
    aliased
}

async fn resolve_host(resolver: OrderedResolver, host: String) -> Vec<Record> {
    let (v4, v6) =
        tokio::join!(resolver.lookup(&host, RecordType::A), resolver.lookup(&host, RecordType::AAAA));
    [v4, v6].into_iter().flatten().flat_map(|lookup| lookup.answers().to_vec()).collect()
}

fn list_addresses(hosts: &NameserverSet) -> BTreeSet<IpAddr> {
    hosts.values().flatten().copied().collect()
}

pub(super) async fn query_each<K, V, F>(targets: BTreeSet<K>, query: impl Fn(K) -> F) -> BTreeMap<K, V>
where
    K: Clone + Ord + Send + 'static,
    V: Send + 'static,
    F: Future<Output = V> + Send + 'static,
{
    let mut tasks = JoinSet::new();
    for target in targets.into_iter().take(MAX_STEP_TARGETS) {
        let response = query(target.clone());
        tasks.spawn(async move { (target, response.await) });
    }
    tasks.join_all().await.into_iter().collect()
}

async fn query_parent(server: SocketAddr, origin: Name) -> Result<ParentReferral, SurveyFailure> {
    let (response, ds) = tokio::join!(
        send_query(server, &origin, RecordType::NS, DnsCheckTransport::Udp),
        send_query(server, &origin, RecordType::DS, DnsCheckTransport::Udp)
    );
    let response = response?;
    let is_authoritative = response.metadata.authoritative;
    let section = if is_authoritative { &response.answers } else { &response.authorities };
    let nameservers = read_nameservers(&origin, section, &response.additionals);
    if nameservers.is_empty() && !is_authoritative {
        return Err(reject_response(&response, "not authoritative"));
    }
    let ds = ds?;
    Ok(ParentReferral {
        serves_child: is_authoritative && !nameservers.is_empty(),
        nameservers,
        ds: read_unparsed(&ds, &origin, RecordType::DS),
        is_from_resolver: is_from_resolver(&ds),
    })
}

async fn query_soa(
    server: SocketAddr,
    origin: &Name,
    transport: DnsCheckTransport,
) -> Result<(), SurveyFailure> {
    let response = send_query(server, origin, RecordType::SOA, transport).await?;
    let has_soa = select_rdata(&response.answers, origin).any(|data| matches!(data, RData::SOA(_)));
    match response.metadata.authoritative && has_soa {
        true => Ok(()),
        false => Err(reject_response(&response, "not authoritative")),
    }
}

async fn query_keys(server: SocketAddr, origin: &Name) -> Result<ServedKeys, SurveyFailure> {
    let response = send_query(server, origin, RecordType::DNSKEY, DnsCheckTransport::Udp).await?;
    Ok(ServedKeys {
        dnskeys: read_unparsed(&response, origin, RecordType::DNSKEY),
        signatures: read_unparsed(&response, origin, RecordType::RRSIG),
    })
}

/// Sends one query at a time, and stops at the first that gets no response.
async fn query_answers(server: SocketAddr, queries: Vec<SurveyQuery>) -> Vec<SurveyedAnswer> {
    let mut answers = Vec::new();
    for query in queries {
        let response =
            send_query(server, &query.name, RecordType::from(query.rtype), DnsCheckTransport::Udp).await;
        let is_silent = matches!(response, Err(SurveyFailure::NoResponse(_)));
        let values = response.and_then(|response| read_answer(&response, &query.name));
        answers.push((query, values));
        if is_silent {
            break;
        }
    }
    answers
}

/// Bypasses hickory's resolver, which requests recursion and turns a referral into an error.
pub(super) async fn send_query(
    server: SocketAddr,
    name: &Name,
    rtype: RecordType,
    transport: DnsCheckTransport,
) -> Result<Message, SurveyFailure> {
    if !has_route(server.ip()) {
        return Err(SurveyFailure::NoRoute);
    }
    let query = OutgoingQuery::new(name, u16::from(rtype), None);
    let query = if rtype == RecordType::DNSKEY { query.with_dnssec_ok() } else { query };
    let bytes = match timeout(STEP_TIMEOUT, exchange(server, query, transport)).await {
        Ok(result) => result.map_err(|error| SurveyFailure::NoResponse(describe_error(&error)))?,
        Err(_) => return Err(SurveyFailure::NoResponse("timed out".into())),
    };
    let response =
        Message::from_vec(&bytes).map_err(|_| SurveyFailure::BadResponse("malformed response".into()))?;
    match response.metadata.response_code {
        ResponseCode::NoError | ResponseCode::NXDomain => Ok(response),
        rcode => Err(reject_response(&response, &rcode.to_string().to_lowercase())),
    }
}

/// Retransmits over UDP until the caller's timeout, and switches to TCP if the response is truncated.
async fn exchange(
    server: SocketAddr,
    mut query: OutgoingQuery,
    transport: DnsCheckTransport,
) -> io::Result<Vec<u8>> {
    let id = super::random_bytes::<2>().map_err(|_| io::Error::other("cannot generate a query ID"))?;
    let request = query.encode_with_id(id).to_vec();
    if matches!(transport, DnsCheckTransport::Udp) {
        let socket = UdpSocket::bind((unspecified_address(server.ip()), 0)).await?;
        socket.connect(server).await?;
        socket.send(&request).await?;
        let mut buffer = vec![0; MAX_DATAGRAM_BYTES];
        loop {
            let Ok(length) = timeout(RETRANSMIT_INTERVAL, socket.recv(&mut buffer)).await else {
                socket.send(&request).await?;
                continue;
            };
            let bytes = &buffer[..length?];
            match query.parse_response(bytes) {
                Err(ResponseParseError::Unrelated) => {}
                Ok(response) if response.truncated => break,
                _ => return Ok(bytes.to_vec()),
            }
        }
    }
    let mut stream = TcpStream::connect(server).await?;
    exchange_over_tcp(&mut stream, &request).await
}

fn is_from_resolver(response: &Message) -> bool {
    response.metadata.recursion_available && !response.metadata.authoritative
}

fn reject_response(response: &Message, reason: &str) -> SurveyFailure {
    match is_from_resolver(response) {
        true => SurveyFailure::FromResolver,
        false => SurveyFailure::BadResponse(reason.to_owned()),
    }
}

fn read_answer(response: &Message, name: &Name) -> Result<BTreeSet<AnswerValue>, SurveyFailure> {
    if !response.metadata.authoritative {
        return Err(reject_response(response, "not authoritative"));
    }
    let values = select_rdata(&response.answers, name).filter_map(|data| match data {
        RData::NS(target) => convert_name(&target.0).map(AnswerValue::Target),
        RData::CNAME(target) => convert_name(&target.0).map(AnswerValue::Target),
        _ => data.ip_addr().map(AnswerValue::Address),
    });
    Ok(values.collect())
}

/// `rtype` is a DNSSEC type, which hickory leaves unparsed.
fn read_unparsed(response: &Message, owner: &Name, rtype: RecordType) -> KeyRdatas {
    let rdatas = select_rdata(&response.answers, owner).filter_map(|data| match data {
        RData::Unknown { code, rdata } if *code == rtype => {
            Some(Box::<[u8]>::from(rdata.anything.as_slice()))
        }
        _ => None,
    });
    rdatas.collect()
}

fn read_nameservers(zone: &Name, records: &[Record], glue: &[Record]) -> NameserverSet {
    let mut nameservers = NameserverSet::new();
    for data in select_rdata(records, zone) {
        if let RData::NS(target) = data
            && let Some(host) = convert_name(&target.0)
        {
            let addresses = select_rdata(glue, &host).filter_map(RData::ip_addr).collect();
            nameservers.insert(host, addresses);
        }
    }
    nameservers
}

fn select_rdata<'r>(records: &'r [Record], owner: &'r Name) -> impl Iterator<Item = &'r RData> {
    let owned = records.iter().filter(move |record| convert_name(&record.name).as_ref() == Some(owner));
    owned.map(|record| &record.data)
}

fn convert_name(name: &rr::Name) -> Option<Name> {
    name.iter().rev().try_fold(Name::root(), |parent, label| parent.prepend_label(label))
}
