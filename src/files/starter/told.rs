//! Reads what an operator tells `steerdns init`, by flags or as answers. Each error is a sentence with its remedy.

use std::net::{IpAddr, SocketAddr};

use super::{StarterNameserver, StarterNode, StarterPlace, StarterService};
use crate::dns::wire::name::Name;
use crate::files::clusters::place::{city, numbers, point, similar};
use crate::files::text::idn;
use crate::files::text::words::{key_fault, listed, shown};
use crate::places::geo::cities;

/// Whether a kind of check requests a path.
#[derive(Clone, Copy, PartialEq)]
enum Path {
    Never,
    Optional,
    Required,
}

/// The kinds of checks that need no more than a port and a path, with their usual ports.
const KINDS: [(&str, Option<u16>, Path); 9] = [
    ("tcp", None, Path::Never),
    ("tls", Some(443), Path::Never),
    ("http", Some(80), Path::Optional),
    ("https", Some(443), Path::Optional),
    ("hls", Some(80), Path::Required),
    ("flv", Some(80), Path::Required),
    ("rtmp", Some(1935), Path::Never),
    ("rtmps", Some(443), Path::Never),
    ("srt", None, Path::Never),
];

/// The kind of check for each well-known port. Any other port gets `tcp`: a wrong guess at its protocol would fail on healthy nodes.
const PORTS: [(u16, &str); 5] =
    [(80, "http"), (8080, "http"), (443, "https"), (8443, "https"), (1935, "rtmp")];

/// The check of a service that names none.
pub const USUAL_CHECK: &str = "http:80";

/// The name of a zone or a host: ASCII, lower case, without the final dot.
///
/// # Errors
/// It has a label that no host name may have, or only one label.
pub fn host(text: &str) -> Result<String, String> {
    let text = text.trim();
    let bare = text.strip_suffix('.').unwrap_or(text);
    let name = idn::ascii(bare).unwrap_or_else(|| bare.into()).to_ascii_lowercase();
    let refused = |why: String| format!("`{}` is not a name like `live.example.com`: {why}", shown(text));
    if let Some(fault) = name.split('.').find_map(key_fault) {
        return Err(refused(format!("a label {fault}")));
    }
    Name::parse(&name, Some(&Name::root())).map_err(|fault| refused(fault.to_string()))?;
    match name.rsplit_once('.') {
        None => Err(refused("it has only one label".into())),
        Some((_, top)) if top.bytes().all(|octet| octet.is_ascii_digit()) => {
            Err(refused("it ends in a number".into()))
        }
        Some(_) => Ok(name),
    }
}

/// The key of a cluster, and its place if the name tells it. A city whose name is no label (`São Paulo`, `上海`) gets its airport's code as
/// the key.
///
/// # Errors
/// The name is neither a label nor a city.
pub fn cluster(name: &str) -> Result<(String, Option<StarterPlace>), String> {
    let name = name.trim();
    match key_fault(name) {
        None => Ok((name.to_ascii_lowercase(), cities::find_by_cluster_key(name).map(StarterPlace::City))),
        Some(fault) => match city(name) {
            Ok(city) => Ok((city.airport_code().into(), Some(StarterPlace::City(city)))),
            Err((what, _)) => Err(format!("{what}, and as the name of a cluster it {fault}")),
        },
    }
}

/// The error for a cluster whose name tells no place, and that has no `--place`.
pub fn unplaced(key: &str) -> String {
    let similar = similar(key).map(|name| format!(" (there is `{name}`)")).unwrap_or_default();
    format!(
        "the name tells no place{similar}: add `--place {key}=CITY` or `--place {key}=LATITUDE,LONGITUDE`"
    )
}

/// A city, an airport code, or `latitude,longitude`.
///
/// # Errors
/// It is none of them.
pub fn place(text: &str) -> Result<StarterPlace, String> {
    let place = match numbers(text) {
        Some((lat, lon)) => point(lat, lon).map(StarterPlace::Point),
        None => city(text).map(StarterPlace::City),
    };
    place.map_err(|(what, remedy)| format!("{what} ({remedy})"))
}

/// Nodes, separated by commas or blanks: each is `ADDRESS[+ADDRESS][@PROBE]`.
///
/// # Errors
/// There is no node, or one cannot be read.
pub fn nodes(text: &str) -> Result<Vec<StarterNode>, String> {
    let nodes = items(text).map(node).collect::<Result<Vec<_>, _>>()?;
    if nodes.is_empty() {
        return Err("a cluster needs the address of at least one node".into());
    }
    Ok(nodes)
}

fn node(text: &str) -> Result<StarterNode, String> {
    let (answered, probe) = text.split_once('@').map_or((text, None), |(own, probe)| (own, Some(probe)));
    let addresses = addresses(answered)?;
    if let Some(local) = addresses.iter().find(|address| address.is_loopback()) {
        return Err(format!(
            "no viewer reaches `{local}`: to try a node on this machine, write `192.0.2.11@127.0.0.1:8011`, the address for answers and \
             the one for probes"
        ));
    }
    match probe {
        Some(probe) if probe.parse::<IpAddr>().is_err() && probe.parse::<SocketAddr>().is_err() => {
            Err(format!("`{}` is neither an address nor an address and a port", shown(probe)))
        }
        _ => Ok(StarterNode { addresses, probe: probe.map(Into::into) }),
    }
}

/// Nameservers, separated by commas or blanks: each is `ADDRESS[+ADDRESS]`, or a host name in another zone.
///
/// # Errors
/// One cannot be read, or has a name in `zone`, for which the files would lack an address.
pub fn nameservers(text: &str, zone: &str) -> Result<Vec<StarterNameserver>, String> {
    let one = |text: &str| match (addresses(text), host(text)) {
        (Ok(addresses), _) => Ok(StarterNameserver::Inside(addresses)),
        (_, Ok(name)) if format!(".{name}").ends_with(&format!(".{zone}")) => {
            Err(format!("`{name}` is in the zone: give the nameserver's address instead"))
        }
        (_, Ok(name)) => Ok(StarterNameserver::Outside(name)),
        (Err(what), Err(_)) => Err(what),
    };
    items(text).map(one).collect()
}

/// The kind of check for a well-known port.
pub(super) fn kind_for_port(port: u16) -> Option<&'static str> {
    PORTS.into_iter().find(|(known, _)| *known == port).map(|(_, kind)| kind)
}

/// A service: `NAME[=KIND[:PORT][/PATH]]` or `NAME=PORT[/PATH]`.
///
/// # Errors
/// The name is no label, or the check lacks something or has too much.
pub fn service(text: &str) -> Result<StarterService, String> {
    let (name, check) = text.trim().split_once('=').unwrap_or((text.trim(), USUAL_CHECK));
    if let Some(fault) = key_fault(name).filter(|_| name != "@") {
        return Err(format!(
            "the service `{}` {fault}: write the one label before the zone, such as `play`",
            shown(name)
        ));
    }
    let (front, path) = check.find('/').map_or((check, None), |at| (&check[..at], Some(&check[at..])));
    let (word, port) = front.split_once(':').map_or((front, None), |(kind, port)| (kind, Some(port)));
    let (word, port) = match front.trim_start_matches(':') {
        bare if !bare.is_empty() && bare.bytes().all(|byte| byte.is_ascii_digit()) => {
            let fallback = if path.is_some() { "http" } else { "tcp" };
            (bare.parse().ok().and_then(kind_for_port).unwrap_or(fallback), Some(bare))
        }
        _ => (word, port),
    };
    let Some((kind, usual, wants)) = KINDS.into_iter().find(|(kind, ..)| kind.eq_ignore_ascii_case(word))
    else {
        let kinds = listed(&KINDS.map(|(kind, ..)| kind), "or");
        return Err(format!("a check begins with a port or with {kinds}, not with `{}`", shown(word)));
    };
    let port = match port {
        Some(port) => port.parse().ok().filter(|port| *port != 0),
        None => usual,
    };
    let port =
        port.ok_or_else(|| format!("`{}` needs a port from 1 to 65535: `{kind}:PORT`", shown(check)))?;
    let path = match (wants, path) {
        (Path::Never, Some(_)) => return Err(format!("a check of the kind `{kind}` has no path")),
        (Path::Required, None) => {
            return Err(format!("`{kind}` needs the path of a stream that always runs: `{kind}/live/…`"));
        }
        (_, path) => path,
    };
    let has_default_check = !text.contains('=');
    Ok(StarterService {
        name: name.to_ascii_lowercase(),
        kind,
        port,
        path: path.map(Into::into),
        has_default_check,
    })
}

/// The addresses of one machine, joined by `+`.
fn addresses(text: &str) -> Result<Vec<IpAddr>, String> {
    let address = |text: &str| {
        text.parse().map_err(|_| match text.parse::<SocketAddr>() {
            Ok(socket) => {
                format!("`{socket}` has a port, which answers cannot hold: write `{}`", socket.ip())
            }
            Err(_) => format!("`{}` is not an address like `192.0.2.11` or `2001:db8::11`", shown(text)),
        })
    };
    text.split('+').map(address).collect()
}

/// The items of a list, as people type it, also with a Chinese keyboard.
fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c.is_whitespace() || ",，、".contains(c)).filter(|item| !item.is_empty())
}
