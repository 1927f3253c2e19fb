//! Parses the flags and prompt answers of `steerdns init`. Each error message includes a hint.

use std::net::{IpAddr, SocketAddr};

use super::{InitLocation, InitNameserver, InitNode, InitService};
use crate::clusters::location::{
    format_candidates, format_suggestions, parse_coordinates, resolve_city, validate_coordinates,
};
use crate::text::idn;
use crate::text::wording::{closest_match, format_value, invalid_key_reason};
use steerdns_core::base::text::format_list;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::topology::geo::cities::{self, DataCenterCity};
use steerdns_core::topology::geo::places::{self, PlaceMatch};

/// Whether a check kind takes a request path.
#[derive(Clone, Copy, PartialEq)]
enum PathRequirement {
    Never,
    Optional,
    Required,
}

/// The check kinds that need at most a port and a path, with their default ports.
const KINDS: [(&str, Option<u16>, PathRequirement); 9] = [
    ("tcp", None, PathRequirement::Never),
    ("tls", Some(443), PathRequirement::Never),
    ("http", Some(80), PathRequirement::Optional),
    ("https", Some(443), PathRequirement::Optional),
    ("hls", Some(80), PathRequirement::Required),
    ("flv", Some(80), PathRequirement::Required),
    ("rtmp", Some(1935), PathRequirement::Never),
    ("rtmps", Some(443), PathRequirement::Never),
    ("srt", None, PathRequirement::Never),
];

/// The check kind for each well-known port. Other ports get `tcp`, because guessing the wrong protocol would
/// fail healthy nodes.
const WELL_KNOWN_PORTS: [(u16, &str); 5] =
    [(80, "http"), (8080, "http"), (443, "https"), (8443, "https"), (1935, "rtmp")];

/// The lowest port that servers of any protocol commonly use.
const UNPRIVILEGED_PORT_MIN: u16 = 1024;

/// The check for a service that does not specify one.
pub const DEFAULT_CHECK: &str = "http:80";

/// Returns lowercase ASCII without the trailing dot. Rejects a name that has only one label or ends in a
/// number.
pub fn parse_host_name(text: &str) -> Result<String, String> {
    let text = text.trim();
    let invalid_name = |reason: String| {
        format!(
            "invalid domain name `{}`: {reason}; use a name such as `live.example.com`",
            format_value(text)
        )
    };
    let ascii = idn::to_ascii_name(text)
        .ok_or_else(|| invalid_name("the name contains characters that browsers reject (UTS #46)".into()))?;
    let name = ascii.trim_suffix('.').to_ascii_lowercase();
    if let Some(problem) = name.split('.').find_map(invalid_key_reason) {
        return Err(invalid_name(format!("a label {problem}")));
    }
    Name::parse(&name, Some(&Name::root())).map_err(|problem| invalid_name(problem.to_string()))?;
    match name.rsplit_once('.') {
        None => Err(invalid_name("the name has only one label".into())),
        Some((_, tld)) if tld.bytes().all(|byte| byte.is_ascii_digit()) => {
            Err(invalid_name("the last label is a number".into()))
        }
        Some(_) => Ok(name),
    }
}

/// Returns the cluster's key and the cities that `name` may refer to. A city name that is not a valid label
/// (`São Paulo`, `上海`) gets its airport code as the key, and a longer name gets its words (`mumbai-2` for
/// `Mumbai 2`).
pub fn parse_cluster_name(name: &str) -> Result<(String, PlaceMatch), String> {
    let name = name.trim();
    let place = places::find_place(name);
    let Some(problem) = invalid_key_reason(name) else { return Ok((name.to_ascii_lowercase(), place)) };
    let invalid_name = || format!("the cluster name {problem}, and is not the name of a known city");
    let code = place.candidates().first().ok_or_else(invalid_name)?.airport_code();
    let words = places::split_into_words(name);
    let is_plain_name = |city: &'static DataCenterCity| {
        [name, words.join(" ").as_str()].into_iter().any(|spelling| cities::find_by_name(spelling) == [city])
    };
    let key = if place.city().is_some_and(is_plain_name) {
        code.to_owned()
    } else if words.iter().all(|word| word.is_ascii()) {
        words.join("-")
    } else {
        // The numbers and Latin letters distinguish `上海1` from `上海2`.
        let latin = words.iter().flat_map(|word| word.split(|c: char| !c.is_ascii()));
        [code].into_iter().chain(latin.filter(|part| !part.is_empty())).collect::<Vec<_>>().join("-")
    };
    if invalid_key_reason(&key).is_some() { Err(invalid_name()) } else { Ok((key, place)) }
}

pub fn missing_location_message(name: &str, key: &str, place: &PlaceMatch) -> String {
    if let PlaceMatch::Ambiguous(candidates) = place {
        return format!(
            "the cluster name is ambiguous; add `--place {key}=CITY` with {} in quotes",
            format_candidates(name, candidates)
        );
    }
    let suggestion = format_suggestions(name, &place.candidates())
        .map(|names| format!(" (did you mean {names}?)"))
        .unwrap_or_default();
    format!(
        "cannot infer a location from the cluster name{suggestion}; add `--place \
         {key}=CITY` or `--place {key}=LATITUDE,LONGITUDE`"
    )
}

/// Returns a note if `text`, which locates the cluster `key`, is taken for an AWS region although another
/// cloud provider has a nearby region of the same name.
pub fn assumed_region_note(text: &str, key: &str) -> Option<String> {
    let PlaceMatch::Assumed { city, other } = places::find_place(text) else { return None };
    Some(format!(
        "assuming that `{}` is the AWS region in {}; for Alibaba Cloud's region in {}, use `--place {key}={}`",
        format_value(text),
        city.name,
        other.name,
        other.airport_code()
    ))
}

/// Parses a city, an airport code, a cloud region, or `latitude,longitude`.
pub fn parse_location(text: &str) -> Result<InitLocation, String> {
    let location = match parse_coordinates(text) {
        Some((lat, lon)) => {
            validate_coordinates(lat, lon, |point| format!("{},{}", point.lat(), point.lon()))
                .map(InitLocation::Point)
        }
        None => resolve_city(text).map(InitLocation::City),
    };
    location.map_err(|(message, hint)| format!("{message} ({hint})"))
}

/// Parses a non-empty list of nodes, separated by commas or spaces.
pub fn parse_nodes(text: &str) -> Result<Vec<InitNode>, String> {
    let nodes = split_list(text).map(parse_node).collect::<Result<Vec<_>, _>>()?;
    if nodes.is_empty() {
        return Err("a cluster requires at least one node address".into());
    }
    Ok(nodes)
}

/// Parses `ADDRESS[+ADDRESS][@PROBE]`. Only the probe address may be a loopback address.
fn parse_node(text: &str) -> Result<InitNode, String> {
    let (served, probe) = text.split_once('@').map_or((text, None), |(served, probe)| (served, Some(probe)));
    let addresses = parse_addresses(served)?;
    if let Some(local) = addresses.iter().find(|address| address.is_loopback()) {
        return Err(format!(
            "clients cannot reach the loopback address `{local}`; to test a node on this machine, use the \
             form `ADDRESS@PROBE_ADDRESS`, for example `192.0.2.11@127.0.0.1:8011`"
        ));
    }
    match probe {
        Some(probe) if probe.parse::<IpAddr>().is_err() && probe.parse::<SocketAddr>().is_err() => {
            Err(format!(
                "invalid probe address `{}`: expected an IP address with an optional port",
                format_value(probe)
            ))
        }
        _ => Ok(InitNode { addresses, probe: probe.map(Into::into) }),
    }
}

/// Parses a list of `ADDRESS[+ADDRESS]` or host names. Rejects a name in `zone`, which would have no address
/// record.
pub fn parse_nameservers(text: &str, zone: &str) -> Result<Vec<InitNameserver>, String> {
    let parse_entry = |text: &str| match (parse_addresses(text), parse_host_name(text)) {
        (Ok(addresses), _) => Ok(InitNameserver::InZone(addresses)),
        (_, Ok(name)) if format!(".{name}").ends_with(&format!(".{zone}")) => Err(format!(
            "nameserver `{name}` is inside the zone; specify its IP address instead of \
         its hostname"
        )),
        (_, Ok(name)) => Ok(InitNameserver::External(name)),
        (Err(message), Err(_)) => Err(message),
    };
    split_list(text).map(parse_entry).collect()
}

pub(super) fn kind_for_port(port: u16) -> Option<&'static str> {
    WELL_KNOWN_PORTS.into_iter().find(|(known, _)| *known == port).map(|(_, kind)| kind)
}

/// Splits at commas, semicolons or spaces. A separator in a path is part of the path, unless a service with a
/// check follows it. Fails if that is ambiguous.
pub fn parse_services(text: &str) -> Result<Vec<InitService>, String> {
    let is_separator = |c: char| is_list_separator(c) || c == ';';
    let mut entries: Vec<String> = Vec::new();
    for piece in text.split_inclusive(is_separator) {
        let item = piece.trim_end_matches(is_separator);
        let is_bare_check = !entries.is_empty() && (item.parse::<u16>().is_ok() || is_check_kind(item));
        match entries.last_mut().filter(|entry| entry.contains('/')) {
            Some(entry) if !starts_next_service(entry, item)? => entry.push_str(piece),
            _ if item.is_empty() => {}
            _ if is_bare_check => {
                return Err(format!(
                    "`{item}` has no service name; each service has one health check, as in `NAME={item}`"
                ));
            }
            _ => entries.push(piece.into()),
        }
    }
    // Only the last entry is not followed by a separator, so its path may end in a comma.
    let last = entries.pop().unwrap_or_default();
    let last = if last.contains('/') { last.as_str() } else { last.trim_end_matches(is_separator) };
    entries
        .iter()
        .map(|entry| entry.trim_end_matches(is_separator))
        .chain([last])
        .map(parse_service)
        .collect()
}

fn is_check_kind(word: &str) -> bool {
    KINDS.iter().any(|(kind, ..)| kind.eq_ignore_ascii_case(word))
}

/// Returns whether `item` is another service such as `ingest=rtmp`, rather than more of the path at the end
/// of `service`. Fails if both readings are plausible.
fn starts_next_service(service: &str, item: &str) -> Result<bool, String> {
    let is_name = |(name, _): &(&str, &str)| *name == "@" || invalid_key_reason(name).is_none();
    let Some((_, check)) = item.split_once('=').filter(is_name) else { return Ok(false) };
    let word = check.trim_start_matches(':').split([':', '/']).next().unwrap_or_default();
    let kinds = KINDS.map(|(kind, ..)| kind);
    let port = word.parse::<u16>().ok();
    let is_check = is_check_kind(word) || port.and_then(kind_for_port).is_some();
    let is_in_query = service.contains('?');
    // Parameters in a URL often have numbers as values, so only a number that is typical of a port counts.
    let is_high_port = port.is_some_and(|port| port >= UNPRIVILEGED_PORT_MIN);
    let may_be_check = !is_in_query && (is_high_port || closest_match(word, kinds).is_some());
    // As in `/status;port=8080`.
    let may_be_path_parameter = service.ends_with(';') && port.is_some();
    match (is_check, is_in_query) {
        (true, false) if !may_be_path_parameter => Ok(true),
        (false, _) if !may_be_check => Ok(false),
        _ => Err(format!(
            "`{}` could be another service or part of the path; repeat `--service` for each service, or \
             percent-encode the separator in the path, such as `%2C` for a comma",
            format_value(item)
        )),
    }
}

/// Parses `NAME[=KIND[:PORT][/PATH]]` or `NAME=PORT[/PATH]`.
pub fn parse_service(text: &str) -> Result<InitService, String> {
    let (name, check) = text.trim().split_once('=').unwrap_or((text.trim(), DEFAULT_CHECK));
    if let Some(problem) = invalid_key_reason(name)
        && name != "@"
    {
        return Err(format!(
            "the service name `{}` {problem}: use a single label without the zone, such as `play`",
            format_value(name)
        ));
    }

    let (kind_and_port, path) =
        check.find('/').map_or((check, None), |index| (&check[..index], Some(&check[index..])));
    let (kind_name, port) =
        kind_and_port.split_once(':').map_or((kind_and_port, None), |(kind, port)| (kind, Some(port)));
    let (kind_name, port) = match kind_and_port.trim_start_matches(':') {
        bare if !bare.is_empty() && bare.bytes().all(|byte| byte.is_ascii_digit()) => {
            let fallback = if path.is_some() { "http" } else { "tcp" };
            (bare.parse().ok().and_then(kind_for_port).unwrap_or(fallback), Some(bare))
        }
        _ => (kind_name, port),
    };
    let Some((kind, default_port, path_requirement)) =
        KINDS.into_iter().find(|(kind, ..)| kind.eq_ignore_ascii_case(kind_name))
    else {
        let kinds = format_list(&KINDS.map(|(kind, ..)| kind), "or");
        return Err(format!(
            "unknown health check kind `{}`: expected a port number or one of {kinds}",
            format_value(kind_name)
        ));
    };

    let port = match port {
        Some(port) => port.parse().ok().filter(|port| *port != 0),
        None => default_port,
    };
    let port = port.ok_or_else(|| {
        format!("health check `{}` requires a port from 1 to 65535: use `{kind}:PORT`", format_value(check))
    })?;

    let path = match (path_requirement, path) {
        (PathRequirement::Never, Some(_)) => {
            return Err(format!("`{kind}` health checks do not support a path"));
        }
        (PathRequirement::Required, None) => {
            return Err(format!(
                "`{kind}` health checks require the path of a stream that is always live; use the form \
                 `{kind}/live/…`"
            ));
        }
        (_, path) => path,
    };

    let has_default_check = !text.contains('=');
    Ok(InitService {
        name: name.to_ascii_lowercase(),
        kind,
        port,
        path: path.map(Into::into),
        has_default_check,
    })
}

/// Parses the addresses of one machine, joined by `+`.
fn parse_addresses(text: &str) -> Result<Vec<IpAddr>, String> {
    let address = |text: &str| {
        text.parse().map_err(|_| match text.parse::<SocketAddr>() {
            Ok(socket) => {
                format!(
                    "`{socket}` includes a port, which DNS address records cannot contain: use `{}`",
                    socket.ip()
                )
            }
            Err(_) => {
                format!(
                    "invalid IP address `{}`: expected an address such as `192.0.2.11` or `2001:db8::11`",
                    format_value(text)
                )
            }
        })
    };
    text.split('+').map(address).collect()
}

/// Splits a list at whitespace and commas, including Chinese commas.
fn split_list(text: &str) -> impl Iterator<Item = &str> {
    text.split(is_list_separator).filter(|item| !item.is_empty())
}

fn is_list_separator(c: char) -> bool {
    c.is_whitespace() || ",，、".contains(c)
}
