//! Compares a zone with its delegation in the parent zone (RFC 1034 §4.2.2), and with what its nameservers serve.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use crate::dns::dnssec::key::PublicKey;
use crate::dns::wire::name::Name;
use crate::dns::zone::record::{Record, rtype};

/// The targets of a zone's NS records, each with its known addresses.
pub type NameserverSet = BTreeMap<Name, BTreeSet<IpAddr>>;
/// The RDATA of DS or DNSKEY records.
pub type KeyRdatas = Vec<Box<[u8]>>;

/// What the network says about a zone.
#[derive(Clone, Debug, Default)]
pub struct DelegationSurvey {
    /// By address of the parent's nameservers.
    pub parents: BTreeMap<IpAddr, Result<ParentReferral, SurveyFailure>>,
    /// The nameservers that the zone or its parent lists, with their addresses from any source.
    pub hosts: NameserverSet,
    pub servers: BTreeMap<IpAddr, NameserverResponses>,
}

#[derive(Clone, Debug, Default)]
pub struct ParentReferral {
    /// The NS records and their glue. Empty if the zone is not delegated.
    pub nameservers: NameserverSet,
    /// Whether the parent's nameserver also serves the zone. It then answers from the zone, and needs no glue.
    pub serves_child: bool,
    pub ds: KeyRdatas,
}

#[derive(Clone, Debug)]
pub struct NameserverResponses {
    /// Whether the SOA query over UDP got an authoritative answer.
    pub udp: Result<(), SurveyFailure>,
    pub tcp: Result<(), SurveyFailure>,
    /// The DNSKEY records, which are requested only if the parent has DS records.
    pub keys: Result<KeyRdatas, SurveyFailure>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SurveyFailure {
    NoRoute,
    NoResponse(String),
    BadResponse(String),
}

impl fmt::Display for SurveyFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            SurveyFailure::NoRoute => "no route",
            SurveyFailure::NoResponse(reason) | SurveyFailure::BadResponse(reason) => reason.as_str(),
        })
    }
}

/// An NS or glue record in the parent zone, by the nameserver's name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DelegationRecord {
    Ns(Name),
    Glue(Name, IpAddr),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DelegationFinding {
    /// None of the parent's nameservers gave a usable response.
    ParentUnavailable,
    /// One of the parent's nameservers failed, but another responded.
    ParentServerFailed(IpAddr),
    MissingRecord(DelegationRecord),
    ExtraRecord(DelegationRecord),
    /// Resolvers cannot find an address of this nameserver.
    NoAddress(Name),
    /// A query failed, or its answer was not authoritative.
    LameServer(IpAddr),
    /// No DS record matches a key that this address serves.
    UntrustedKeys(IpAddr),
    /// This machine cannot reach the address family.
    Unchecked(IpAddr),
}

impl DelegationFinding {
    pub fn is_error(&self) -> bool {
        !matches!(self, DelegationFinding::ParentServerFailed(_) | DelegationFinding::Unchecked(_))
    }
}

impl DelegationSurvey {
    /// `configured` are the nameservers in the file of the zone `origin`.
    pub fn evaluate(&self, origin: &Name, configured: &NameserverSet) -> BTreeSet<DelegationFinding> {
        let mut findings = BTreeSet::new();
        for (address, response) in &self.parents {
            match response {
                Ok(referral) => findings.extend(referral.compare(origin, configured)),
                Err(failure) if self.is_family_unreachable(*address, failure) => {}
                Err(_) => _ = findings.insert(DelegationFinding::ParentServerFailed(*address)),
            }
        }
        if self.referrals().next().is_none() {
            findings = BTreeSet::from([DelegationFinding::ParentUnavailable]);
        }
        let unresolved = self.hosts.iter().filter(|(_, addresses)| addresses.is_empty());
        findings.extend(unresolved.map(|(host, _)| DelegationFinding::NoAddress(host.clone())));
        for (address, responses) in &self.servers {
            findings.extend(match (&responses.udp, &responses.tcp, &responses.keys) {
                (Ok(()), Ok(()), Ok(keys)) => {
                    let is_trusted = self.referrals().all(|referral| referral.accepts_keys(origin, keys));
                    (!is_trusted).then_some(DelegationFinding::UntrustedKeys(*address))
                }
                (Err(failure), _, _) if self.is_family_unreachable(*address, failure) => {
                    Some(DelegationFinding::Unchecked(*address))
                }
                _ => Some(DelegationFinding::LameServer(*address)),
            });
        }
        findings
    }

    pub fn referrals(&self) -> impl Iterator<Item = &ParentReferral> {
        self.parents.values().flatten()
    }

    /// Blames this machine if nothing responded in the family of `address`, and either there is no route or the
    /// parent is silent in that family too.
    fn is_family_unreachable(&self, address: IpAddr, failure: &SurveyFailure) -> bool {
        let is_same_family = |other: &IpAddr| other.is_ipv4() == address.is_ipv4();
        let has_response = self.parents.iter().any(|(ip, result)| is_same_family(ip) && is_response(result))
            || self.servers.iter().any(|(ip, responses)| {
                is_same_family(ip) && (is_response(&responses.udp) || is_response(&responses.tcp))
            });
        !has_response && (*failure == SurveyFailure::NoRoute || self.parents.keys().any(is_same_family))
    }
}

impl ParentReferral {
    fn compare(&self, origin: &Name, configured: &NameserverSet) -> Vec<DelegationFinding> {
        // The zone's file has no addresses for a nameserver that is steered or in another zone.
        let compares_glue = |host: &Name| {
            !self.serves_child
                && host.is_within(origin)
                && configured.get(host).is_none_or(|addresses| !addresses.is_empty())
        };
        let [wanted, found] = [configured, &self.nameservers].map(|nameservers| {
            let mut records = BTreeSet::new();
            for (host, addresses) in nameservers {
                records.insert(DelegationRecord::Ns(host.clone()));
                if compares_glue(host) {
                    records.extend(addresses.iter().map(|ip| DelegationRecord::Glue(host.clone(), *ip)));
                }
            }
            records
        });
        let missing = wanted.difference(&found).cloned().map(DelegationFinding::MissingRecord);
        let extra = found.difference(&wanted).cloned().map(DelegationFinding::ExtraRecord);
        missing.chain(extra).collect()
    }

    /// One match is enough, because a rollover leaves DS records for other keys.
    fn accepts_keys(&self, origin: &Name, keys: &[Box<[u8]>]) -> bool {
        let mut keys = keys.iter().filter_map(|rdata| PublicKey::from_rdata(rdata).ok());
        self.ds.is_empty() || keys.any(|key| self.ds.iter().any(|ds| key.matches_ds(origin, ds)))
    }
}

/// Returns the nameservers of the zone `origin`, with the addresses that its `records` contain.
pub(crate) fn collect_nameservers(origin: &Name, records: &[Record]) -> NameserverSet {
    let apex = records.iter().filter(|record| record.rtype == rtype::NS && record.owner == *origin);
    let hosts = apex.filter_map(|record| Name::from_wire(&record.rdata));
    let mut nameservers: NameserverSet = hosts.map(|host| (host, BTreeSet::new())).collect();
    for record in records {
        let Some(addresses) = nameservers.get_mut(&record.owner) else { continue };
        addresses.extend(match record.rtype {
            rtype::A => <[u8; 4]>::try_from(&*record.rdata).ok().map(IpAddr::from),
            rtype::AAAA => <[u8; 16]>::try_from(&*record.rdata).ok().map(IpAddr::from),
            _ => None,
        });
    }
    nameservers
}

fn is_response<T>(result: &Result<T, SurveyFailure>) -> bool {
    matches!(result, Ok(_) | Err(SurveyFailure::BadResponse(_)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::dnssec::key::DsDigest;

    fn name(text: &str) -> Name {
        Name::parse(text, None).unwrap()
    }

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn configured() -> NameserverSet {
        BTreeMap::from([
            (name("ns1.x.test."), BTreeSet::from([ip("192.0.2.53")])),
            (name("ns.other.test."), BTreeSet::new()),
        ])
    }

    fn timeout() -> SurveyFailure {
        SurveyFailure::NoResponse("timed out".into())
    }

    /// Evaluates a correct delegation after a change to the referral, the nameserver or the rest of the survey.
    fn evaluate(
        change: impl FnOnce(&mut ParentReferral, &mut NameserverResponses, &mut DelegationSurvey),
    ) -> Vec<DelegationFinding> {
        let mut referral = ParentReferral { nameservers: configured(), ..ParentReferral::default() };
        let mut server = NameserverResponses { udp: Ok(()), tcp: Ok(()), keys: Ok(Vec::new()) };
        let mut survey = DelegationSurvey::default();
        change(&mut referral, &mut server, &mut survey);
        survey.parents.entry(ip("192.0.2.1")).or_insert(Ok(referral));
        survey.servers.insert(ip("192.0.2.53"), server);
        Vec::from_iter(survey.evaluate(&name("x.test."), &configured()))
    }

    #[test]
    fn only_glue_within_the_zone_is_compared() {
        let with_glue = |host: &str| {
            evaluate(|referral, _, _| {
                referral.nameservers.insert(name(host), BTreeSet::from([ip("192.0.2.35")]));
            })
        };
        let glue = |address: &str| DelegationRecord::Glue(name("ns1.x.test."), ip(address));
        assert_eq!(
            with_glue("ns1.x.test."),
            [
                DelegationFinding::MissingRecord(glue("192.0.2.53")),
                DelegationFinding::ExtraRecord(glue("192.0.2.35"))
            ]
        );
        assert!(with_glue("ns.other.test.").is_empty());
        let extra = DelegationFinding::ExtraRecord(DelegationRecord::Ns(name("old.test.")));
        assert_eq!(with_glue("old.test."), [extra]);
    }

    #[test]
    fn closed_tcp_port_is_an_error() {
        let findings = evaluate(|_, server, _| server.tcp = Err(timeout()));
        assert_eq!(findings, [DelegationFinding::LameServer(ip("192.0.2.53"))]);
    }

    #[test]
    fn silent_parent_is_an_error_only_if_no_other_responds() {
        for (address, is_error) in [("192.0.2.1", true), ("192.0.2.2", false)] {
            let findings = evaluate(|_, _, survey| _ = survey.parents.insert(ip(address), Err(timeout())));
            assert_eq!(Vec::from_iter(findings.iter().map(DelegationFinding::is_error)), [is_error]);
        }
    }

    #[test]
    fn silent_nameserver_is_an_error_unless_its_family_is_unreachable() {
        for (address, failure, silent_parent, is_error) in [
            ("2001:db8::53", SurveyFailure::NoRoute, None, false),
            ("2001:db8::53", timeout(), Some("2001:db8::1"), false),
            ("2001:db8::53", timeout(), None, true),
            ("192.0.2.54", SurveyFailure::NoRoute, None, true),
        ] {
            let (udp, tcp) = (Err(failure.clone()), Err(failure));
            let findings = evaluate(|_, _, survey| {
                survey.servers.insert(ip(address), NameserverResponses { udp, tcp, keys: Ok(Vec::new()) });
                survey.parents.extend(silent_parent.map(|parent| (ip(parent), Err(timeout()))));
            });
            assert_eq!(Vec::from_iter(findings.iter().map(DelegationFinding::is_error)), [is_error]);
        }
    }

    #[test]
    fn one_ds_record_must_match_a_served_key() {
        let key = |byte: u8| PublicKey::from_rdata(&[vec![1, 1, 3, 15], vec![byte; 32]].concat()).unwrap();
        let with_keys = |delegated: &[u8], served: &[u8]| {
            evaluate(|referral, server, _| {
                let ds = |byte: &u8| key(*byte).ds_rdata(&name("x.test."), DsDigest::Sha256);
                referral.ds = delegated.iter().map(ds).collect();
                server.keys = Ok(served.iter().map(|byte| key(*byte).to_rdata()).collect());
            })
        };
        assert!(with_keys(&[], &[1]).is_empty());
        assert!(with_keys(&[1, 2], &[2, 3]).is_empty());
        let untrusted = [DelegationFinding::UntrustedKeys(ip("192.0.2.53"))];
        assert_eq!(with_keys(&[1], &[2]), untrusted);
        assert_eq!(with_keys(&[1], &[]), untrusted);
    }
}
