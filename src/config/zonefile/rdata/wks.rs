//! Parses the protocol and port bitmap of a WKS record (RFC 1035 §3.4.2).

use crate::zonefile::lexer::ZoneSyntaxError;
use crate::zonefile::rdata::fields::{RdataCursor, read_number_or_mnemonic};

const PROTOCOLS: [(&str, u8); 2] = [("tcp", 6), ("udp", 17)];

/// The service names found in old zones. All other services must be given as port numbers.
const SERVICES: [(&str, u16); 18] = [
    ("ftp-data", 20),
    ("ftp", 21),
    ("ssh", 22),
    ("telnet", 23),
    ("smtp", 25),
    ("time", 37),
    ("domain", 53),
    ("tftp", 69),
    ("finger", 79),
    ("http", 80),
    ("pop3", 110),
    ("sunrpc", 111),
    ("nntp", 119),
    ("ntp", 123),
    ("imap2", 143),
    ("snmp", 161),
    ("https", 443),
    ("syslog", 514),
];

pub(super) fn parse_wks_services(
    fields: &mut RdataCursor<'_>,
    out: &mut Vec<u8>,
) -> Result<(), ZoneSyntaxError> {
    out.push(read_number_or_mnemonic(fields, "protocol", &PROTOCOLS)?);
    let mut bitmap: Vec<u8> = Vec::new();
    while fields.peek().is_some() {
        let port = usize::from(read_number_or_mnemonic(fields, "service", &SERVICES)?);
        if bitmap.len() <= port / 8 {
            bitmap.resize(port / 8 + 1, 0);
        }
        bitmap[port / 8] |= 0x80 >> (port % 8);
    }
    out.extend(bitmap);
    Ok(())
}
