//! Compares a zone with its delegation in the parent zone (RFC 1034 §4.2.2), and with what its nameservers serve.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;

use crate::base::ip::is_public;
use crate::dns::dnssec::key::is_ds_of_key;
use crate::dns::wire::name::Name;
use crate::dns::zone::record::{Record, rtype};
use crate::dns::zone::version::is_newer_serial;

/// The targets of a zone's NS records, each with its known addresses.
pub type NameserverSet = BTreeMap<Name, BTreeSet<IpAddr>>;
/// The RDATA of DS, DNSKEY or RRSIG records.
pub type KeyRdatas = BTreeSet<Box<[u8]>>;
/// A query, and a server's records at its name.
pub type SurveyedAnswer = (SurveyQuery, Result<BTreeSet<AnswerValue>, SurveyFailure>);

/// What the network says about a zone.
#[derive(Clone, Debug, Default)]
pub struct DelegationSurvey {
    /// By address of the parent's nameservers.
    pub parents: BTreeMap<IpAddr, Result<ParentReferral, SurveyFailure>>,
    /// The nameservers that the zone or its parent lists, with their addresses from any source.
    pub hosts: NameserverSet,
    /// The `hosts` whose name is a CNAME.
    pub aliased_hosts: BTreeSet<Name>,
    pub servers: BTreeMap<IpAddr, NameserverResponses>,
    /// By address of the servers that are authoritative for the zone, which may include the parent's.
    pub answers: BTreeMap<IpAddr, Vec<SurveyedAnswer>>,
    /// The Unix time of the survey, modulo 2³² as in signatures.
    pub unix_secs: u32,
}

#[derive(Clone, Debug, Default)]
pub struct ParentReferral {
    /// The NS records and their glue. Empty if the zone is not delegated.
    pub nameservers: NameserverSet,
    /// Whether the parent's nameserver also serves the zone. It then answers from the zone, and needs no glue.
    pub serves_child: bool,
    pub ds: KeyRdatas,
    /// See [`SurveyFailure::FromResolver`].
    pub is_from_resolver: bool,
}

#[derive(Clone, Debug)]
pub struct NameserverResponses {
    /// Whether the SOA query over UDP got an authoritative answer.
    pub udp: Result<(), SurveyFailure>,
    pub tcp: Result<(), SurveyFailure>,
    /// Requested only if the parent has DS records.
    pub keys: Result<ServedKeys, SurveyFailure>,
}

#[derive(Clone, Debug, Default)]
pub struct ServedKeys {
    pub dnskeys: KeyRdatas,
    pub signatures: KeyRdatas,
}

/// A query whose answer follows from the configuration.
#[derive(Clone, Debug)]
pub struct SurveyQuery {
    pub name: Name,
    pub rtype: u16,
    pub rule: AnswerRule,
}

#[derive(Clone, Debug)]
pub enum AnswerRule {
    Exactly(BTreeSet<AnswerValue>),
    /// At least one of these addresses or CNAME targets, and no others.
    Service {
        addresses: Vec<RangeInclusive<IpAddr>>,
        aliases: BTreeSet<Name>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AnswerValue {
    Address(IpAddr),
    /// The target of an NS or CNAME record.
    Target(Name),
}

#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub enum SurveyFailure {
    #[display("no route")]
    NoRoute,
    NoResponse(String),
    BadResponse(String),
    /// The response had the RA flag, but not the AA flag.
    #[display("answered by a resolver")]
    FromResolver,
}

/// An NS or glue record in the parent zone, by the nameserver's name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DelegationRecord {
    Ns(Name),
    Glue(Name, IpAddr),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DelegationFinding {
    /// A resolver responds in place of the queried servers, so nothing else is known.
    Intercepted,
    /// The parent's nameservers have only private addresses.
    InternalParent,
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
    /// RFC 2181 §10.3.
    AliasedHost(Name),
    /// A nameserver's address is private, but the parent is public.
    PrivateAddress(IpAddr),
    /// Several nameservers have this address.
    SharedAddress(IpAddr),
    SingleNameserver,
    /// No service has any of its nodes or CDNs at this address, and either another server has some, or a
    /// server has other nameservers. The index is that of an example in [`DelegationSurvey::answers`].
    ForeignZone(IpAddr, usize),
    /// Some answers differ or are missing, as they also do while a change is being deployed. The index is
    /// that of the first.
    DifferentAnswer(IpAddr, usize),
    /// No DS record matches a key that signs the DNSKEY records at this address.
    UntrustedKeys {
        server: IpAddr,
        is_ds_in_use: bool,
    },
    /// Trusted keys sign the DNSKEY records at this address, but no such signature is valid now.
    InvalidSignatureTime(IpAddr),
    /// Both addresses have trusted DNSKEY records, but not the same ones.
    DifferentKeys(IpAddr, IpAddr),
    /// This machine cannot reach the address family.
    Unchecked(IpAddr),
}

impl DelegationFinding {
    /// The other findings also occur in setups that work.
    pub fn is_error(&self) -> bool {
        matches!(
            self,
            Self::Intercepted
                | Self::ParentUnavailable
                | Self::MissingRecord(_)
                | Self::ExtraRecord(_)
                | Self::NoAddress(_)
                | Self::LameServer(_)
                | Self::AliasedHost(_)
                | Self::ForeignZone(..)
                | Self::UntrustedKeys { .. }
                | Self::InvalidSignatureTime(_)
        )
    }
}

impl DelegationSurvey {
    /// `configured` are the nameservers in the file of the zone `origin`.
    pub fn evaluate(&self, origin: &Name, configured: &NameserverSet) -> BTreeSet<DelegationFinding> {
        if self.is_intercepted() {
            return BTreeSet::from([DelegationFinding::Intercepted]);
        }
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
        for (address, responses) in &self.servers {
            findings.extend(match (&responses.udp, &responses.tcp, &responses.keys) {
                (Ok(()), Ok(()), Ok(_)) => None,
                (Err(failure), _, _) if self.is_family_unreachable(*address, failure) => {
                    Some(DelegationFinding::Unchecked(*address))
                }
                _ => Some(DelegationFinding::LameServer(*address)),
            });
        }
        findings.extend(self.evaluate_hosts(configured));
        findings.extend(self.evaluate_keys(origin));
        findings.extend(self.evaluate_answers());
        findings
    }

    pub fn referrals(&self) -> impl Iterator<Item = &ParentReferral> {
        self.parents.values().flatten()
    }

    /// A resolver at a nameserver's address is that nameserver's fault if the parent responds by itself.
    fn is_intercepted(&self) -> bool {
        let parent_failures = self.parents.values().filter_map(|response| response.as_ref().err());
        let server_failures = self.servers.values().filter_map(|responses| responses.udp.as_ref().err());
        parent_failures.chain(server_failures).any(|failure| *failure == SurveyFailure::FromResolver)
            && self.referrals().all(|referral| referral.is_from_resolver)
    }

    fn evaluate_hosts(&self, configured: &NameserverSet) -> Vec<DelegationFinding> {
        let mut findings =
            Vec::from_iter(self.aliased_hosts.iter().cloned().map(DelegationFinding::AliasedHost));
        let is_parent_public = self.parents.keys().any(|address| is_public(*address));
        if !is_parent_public && !self.parents.is_empty() {
            findings.push(DelegationFinding::InternalParent);
        }
        if configured.len() == 1 {
            findings.push(DelegationFinding::SingleNameserver);
        }
        let mut seen = BTreeSet::new();
        for (host, addresses) in &self.hosts {
            if addresses.is_empty() {
                findings.push(DelegationFinding::NoAddress(host.clone()));
            }
            for &address in addresses {
                if is_parent_public && !is_public(address) {
                    findings.push(DelegationFinding::PrivateAddress(address));
                }
                if configured.contains_key(host) && !seen.insert(address) {
                    findings.push(DelegationFinding::SharedAddress(address));
                }
            }
        }
        findings
    }

    fn evaluate_answers(&self) -> impl Iterator<Item = DelegationFinding> {
        // A working zone looks like this before the deployment of a configuration that replaces every node.
        let may_be_undeployed = self.answers.values().all(|answers| {
            find_foreign_service(answers).is_some()
                && answers.iter().all(|answer| is_service(answer) || is_as_configured(answer))
        });
        self.answers.iter().filter_map(move |(server, answers)| {
            if !may_be_undeployed && let Some(index) = find_foreign_service(answers) {
                return Some(DelegationFinding::ForeignZone(*server, index));
            }
            let index = answers.iter().position(|answer| !is_as_configured(answer))?;
            Some(DelegationFinding::DifferentAnswer(*server, index))
        })
    }

    fn evaluate_keys(&self, origin: &Name) -> Vec<DelegationFinding> {
        let authoritative = self.servers.iter().filter(|(_, responses)| responses.udp.is_ok());
        let (trusted, untrusted): (Vec<_>, Vec<_>) = authoritative
            .filter_map(|(server, responses)| Some((*server, responses.keys.as_ref().ok()?)))
            .partition(|(_, keys)| {
                self.referrals().all(|referral| referral.accepts_keys(origin, keys, |_| true))
            });
        let mut findings = Vec::new();
        for (server, _) in untrusted {
            findings.push(DelegationFinding::UntrustedKeys { server, is_ds_in_use: !trusted.is_empty() });
        }
        for (server, keys) in &trusted {
            let is_current = |rrsig: &[u8]| is_valid_at(rrsig, self.unix_secs);
            if !self.referrals().all(|referral| referral.accepts_keys(origin, keys, is_current)) {
                findings.push(DelegationFinding::InvalidSignatureTime(*server));
            }
        }
        if let Some((first, first_keys)) = trusted.first() {
            let others = trusted.iter().filter(|(_, keys)| keys.dnskeys != first_keys.dnskeys);
            findings.extend(others.map(|(other, _)| DelegationFinding::DifferentKeys(*first, *other)));
        }
        findings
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

    /// One match is enough, because a rollover leaves DS records for other keys. Signatures are not verified.
    fn accepts_keys(&self, origin: &Name, keys: &ServedKeys, is_usable: impl Fn(&[u8]) -> bool) -> bool {
        self.ds.is_empty()
            || self.ds.iter().any(|ds| {
                keys.dnskeys.iter().any(|dnskey| is_ds_of_key(origin, ds, dnskey))
                    && keys.signatures.iter().any(|rrsig| is_signed_with(rrsig, ds) && is_usable(rrsig))
            })
    }
}

impl AnswerRule {
    fn allows(&self, value: &AnswerValue) -> bool {
        match (self, value) {
            (AnswerRule::Exactly(values), _) => values.contains(value),
            (AnswerRule::Service { addresses, .. }, AnswerValue::Address(address)) => {
                addresses.iter().any(|range| range.contains(address))
            }
            (AnswerRule::Service { aliases, .. }, AnswerValue::Target(target)) => aliases.contains(target),
        }
    }

    fn is_met_by(&self, answer: &BTreeSet<AnswerValue>) -> bool {
        match self {
            AnswerRule::Exactly(values) => values == answer,
            AnswerRule::Service { .. } => !answer.is_empty() && answer.iter().all(|value| self.allows(value)),
        }
    }
}

/// Returns the NS records of the zone `origin`, and the addresses that its file has for the `nameservers`.
pub fn expected_nameserver_answers(origin: &Name, nameservers: &NameserverSet) -> Vec<SurveyQuery> {
    let rule = AnswerRule::Exactly(nameservers.keys().cloned().map(AnswerValue::Target).collect());
    let mut expected = vec![SurveyQuery { name: origin.clone(), rtype: rtype::NS, rule }];
    for (host, addresses) in nameservers.iter().filter(|(_, addresses)| !addresses.is_empty()) {
        for (rtype, is_ipv4) in [(rtype::A, true), (rtype::AAAA, false)] {
            let family = addresses.iter().copied().filter(|address| address.is_ipv4() == is_ipv4);
            let rule = AnswerRule::Exactly(family.map(AnswerValue::Address).collect());
            expected.push(SurveyQuery { name: host.clone(), rtype, rule });
        }
    }
    expected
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

/// Returns the index of the first service, if no service has any of its nodes or CDNs.
fn find_foreign_service(answers: &[SurveyedAnswer]) -> Option<usize> {
    let is_foreign = answers.iter().filter(|answer| is_service(answer)).all(|(query, result)| {
        result.as_ref().is_ok_and(|values| !values.iter().any(|value| query.rule.allows(value)))
    });
    if is_foreign { answers.iter().position(is_service) } else { None }
}

fn is_service((query, _): &SurveyedAnswer) -> bool {
    matches!(query.rule, AnswerRule::Service { .. })
}

fn is_as_configured((query, result): &SurveyedAnswer) -> bool {
    result.as_ref().is_ok_and(|values| query.rule.is_met_by(values))
}

/// Compares the algorithm and the key tag (RFC 4034 §3.1, §5.1).
fn is_signed_with(rrsig: &[u8], ds: &[u8]) -> bool {
    rrsig.get(2) == ds.get(2) && rrsig.get(16..18) == ds.get(..2)
}

/// Compares the inception and the expiration in serial number arithmetic (RFC 4034 §3.1.5).
fn is_valid_at(rrsig: &[u8], unix_secs: u32) -> bool {
    let time_at = |offset: usize| Some(u32::from_be_bytes(*rrsig.get(offset..)?.first_chunk()?));
    let (Some(expiration), Some(inception)) = (time_at(8), time_at(12)) else { return false };
    !is_newer_serial(inception, unix_secs) && !is_newer_serial(unix_secs, expiration)
}

fn is_response<T>(result: &Result<T, SurveyFailure>) -> bool {
    matches!(result, Ok(_) | Err(SurveyFailure::BadResponse(_) | SurveyFailure::FromResolver))
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let mut server = NameserverResponses { udp: Ok(()), tcp: Ok(()), keys: Ok(ServedKeys::default()) };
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
    fn signature_is_valid_only_between_its_times() {
        for inception in [1_800_000_000, u32::MAX - 50] {
            let expiration = u32::wrapping_add(inception, 100);
            let rrsig = [&[0; 8][..], &expiration.to_be_bytes(), &inception.to_be_bytes()].concat();
            let is_valid =
                [-1, 0, 100, 101].map(|offset| is_valid_at(&rrsig, inception.wrapping_add_signed(offset)));
            assert_eq!(is_valid, [false, true, true, false]);
        }
        assert!(!is_valid_at(&[0; 15], 0));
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
            let udp = Err(failure.clone());
            let tcp = Err(failure);
            let findings = evaluate(|_, _, survey| {
                survey
                    .servers
                    .insert(ip(address), NameserverResponses { udp, tcp, keys: Ok(ServedKeys::default()) });
                survey.parents.extend(silent_parent.map(|parent| (ip(parent), Err(timeout()))));
            });
            assert_eq!(Vec::from_iter(findings.iter().map(DelegationFinding::is_error)), [is_error]);
        }
    }
}
