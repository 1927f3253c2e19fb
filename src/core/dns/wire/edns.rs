//! EDNS(0) (RFC 6891) and its options: Client Subnet (RFC 7871), Cookie (RFC 7873), NSID (RFC 5001), TCP
//! keepalive (RFC 7828), padding (RFC 7830), extended errors (RFC 8914) and zone version (RFC 9660).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::Range;

use super::cookie::{COOKIE_LEN, CookieOption};

pub const OPT: u16 = 41;
/// The minimum UDP payload size. A lower advertised size is treated as this (RFC 6891 §6.2.3).
pub(crate) const PAYLOAD_MIN: u16 = 512;
/// Length of an OPT record without options: root owner, type, class, TTL, RDLENGTH.
pub const EMPTY_OPT_LEN: usize = 11;

const NSID: u16 = 3;
pub const CLIENT_SUBNET: u16 = 8;
const COOKIE: u16 = 10;
const KEEPALIVE: u16 = 11;
const PADDING: u16 = 12;
const EXTENDED_ERROR: u16 = 15;
const ZONE_VERSION: u16 = 19;

/// The longest client subnet prefixes that resolvers should send, for IPv4 and IPv6 (RFC 7871 §11.1).
pub const ECS_PREFIX_LEN_MAX: [u8; 2] = [24, 56];

/// The OPT record of a query.
#[derive(Clone, Copy, Debug, Default)]
pub struct Edns {
    /// The largest UDP payload that the client accepts; at least 512.
    pub payload_size: u16,
    /// The EDNS version. Only 0 is supported.
    pub version: u8,
    /// The DO bit: the client wants DNSSEC records (RFC 3225).
    pub dnssec_ok: bool,
    /// The options that the client requested.
    pub requested: RequestedOptions,
    pub subnet: Option<ClientSubnet>,
    /// The COOKIE option; valid only if [`RequestedOptions::has_cookie`] is true.
    cookie: CookieOption,
}

/// The uncommon options in a query, as a bit set so that one comparison detects their absence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestedOptions(u8);

impl RequestedOptions {
    const NSID: u8 = 1;
    const COOKIE: u8 = 2;
    const KEEPALIVE: u8 = 4;
    const ZONE_VERSION: u8 = 8;

    /// Returns whether the query has none of the NSID, COOKIE, TCP keepalive and zone version options.
    #[inline]
    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Returns whether the client requested the server's identifier (RFC 5001).
    pub(crate) fn has_nsid(self) -> bool {
        self.0 & Self::NSID != 0
    }

    /// Returns whether the query has a COOKIE option, so the response needs one.
    #[inline]
    pub(crate) fn has_cookie(self) -> bool {
        self.0 & Self::COOKIE != 0
    }

    /// Returns whether the client requested the idle timeout for connections (RFC 7828).
    pub fn has_keepalive(self) -> bool {
        self.0 & Self::KEEPALIVE != 0
    }

    /// Returns whether the client requested the zone version (RFC 9660).
    pub(crate) fn has_zone_version(self) -> bool {
        self.0 & Self::ZONE_VERSION != 0
    }
}

/// A validated client subnet (RFC 7871 §6).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientSubnet {
    /// FAMILY: 1 or 2, or 0 if SOURCE is also 0 (as `dig +subnet=0` sends).
    family: u16,
    /// SOURCE PREFIX-LENGTH.
    source_len: u8,
    /// ADDRESS as two big-endian halves, padded with zeros.
    halves: [u64; 2],
}

/// Why an OPT record is malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EdnsError {
    /// An option extends past the end of the record.
    TruncatedOption,
    /// A client subnet violates RFC 7871 §6, or there are two.
    InvalidSubnet,
    /// A cookie has an invalid length (RFC 7873 §4), or there are two.
    InvalidCookie,
}

/// Extended error INFO-CODE "Other" (RFC 8914 §4).
pub const EDE_OTHER: u16 = 0;
/// Extended error "Prohibited": the client is not allowed to make this transfer or UPDATE.
pub(crate) const EDE_PROHIBITED: u16 = 18;
/// Extended error "Not Authoritative": the name is not in any served zone.
pub(crate) const EDE_NOT_AUTHORITATIVE: u16 = 20;
/// Extended error "Not Supported": the operation is not supported.
pub(crate) const EDE_NOT_SUPPORTED: u16 = 21;

impl EdnsError {
    /// Returns the extended error that explains the problem to the client.
    pub(crate) fn extended_error(self) -> &'static ExtendedError {
        match self {
            EdnsError::TruncatedOption => &ExtendedError { code: EDE_OTHER, text: "truncated EDNS option" },
            EdnsError::InvalidSubnet => {
                &ExtendedError { code: EDE_OTHER, text: "invalid client subnet option (RFC 7871 section 6)" }
            }
            EdnsError::InvalidCookie => {
                &ExtendedError { code: EDE_OTHER, text: "invalid cookie length (RFC 7873 section 4)" }
            }
        }
    }
}

impl ClientSubnet {
    /// Returns SOURCE PREFIX-LENGTH: the number of significant bits in the address.
    #[inline]
    pub fn source_len(&self) -> u8 {
        self.source_len
    }

    /// Returns whether FAMILY is IPv6. FAMILY 0 counts as IPv4.
    #[inline]
    pub(crate) fn is_ipv6(&self) -> bool {
        self.family == 2
    }

    /// Returns ADDRESS, padded with zeros, or `None` if SOURCE is 0, which means that the client does not
    /// want its address used.
    #[inline]
    pub fn address(&self) -> Option<IpAddr> {
        match (self.source_len, self.family) {
            (0, _) => None,
            (_, 1) => Some(IpAddr::V4(Ipv4Addr::from_bits((self.halves[0] >> 32) as u32))),
            _ => Some(IpAddr::V6(Ipv6Addr::from(self.address_bytes()))),
        }
    }

    /// Creates the subnet of length `source_len` that contains `address`. Returns `None` if the length is too
    /// large for the family.
    pub fn new(address: IpAddr, source_len: u8) -> Option<ClientSubnet> {
        let (family, max_len, address_bits) = match address {
            IpAddr::V4(v4) => (1, 32, u128::from(v4.to_bits()) << 96),
            IpAddr::V6(v6) => (2, 128, v6.to_bits()),
        };
        let masked =
            address_bits & u128::MAX.checked_shl(128u32.saturating_sub(source_len.into())).unwrap_or(0);
        let halves = [(masked >> 64) as u64, masked as u64];
        (source_len <= max_len).then_some(ClientSubnet { family, source_len, halves })
    }

    /// Returns the ADDRESS field in network byte order, padded with trailing zeros.
    #[inline]
    fn address_bytes(&self) -> [u8; 16] {
        (u128::from(self.halves[0]) << 64 | u128::from(self.halves[1])).to_be_bytes()
    }

    /// Returns the length of ADDRESS on the wire, in bytes.
    #[inline]
    fn address_len(&self) -> usize {
        usize::from(self.source_len).div_ceil(8)
    }

    /// Parses the option and enforces RFC 7871 §6: valid FAMILY and SOURCE, SCOPE 0, and no bytes or bits
    /// beyond SOURCE.
    #[inline(always)]
    fn parse(option: &[u8]) -> Result<ClientSubnet, EdnsError> {
        let (&[high, low, source_len, scope_len], bytes) =
            option.split_first_chunk().ok_or(EdnsError::InvalidSubnet)?;
        let family = u16::from_be_bytes([high, low]);
        let max_len = match family {
            0 => 0,
            1 => 32,
            2 => 128,
            _ => return Err(EdnsError::InvalidSubnet),
        };
        if source_len > max_len || scope_len != 0 || bytes.len() != usize::from(source_len).div_ceil(8) {
            return Err(EdnsError::InvalidSubnet);
        }
        let has_extra_bits =
            bytes.last().is_some_and(|last| source_len % 8 != 0 && last << (source_len % 8) != 0);
        if has_extra_bits {
            return Err(EdnsError::InvalidSubnet);
        }
        let halves = match *bytes {
            [a, b, c] => [u64::from_be_bytes([a, b, c, 0, 0, 0, 0, 0]), 0], // a /24, by far the most common
            _ => {
                let (upper, lower) = bytes.split_at(bytes.len().min(8));
                [to_left_aligned_u64(upper), to_left_aligned_u64(lower)]
            }
        };
        Ok(ClientSubnet { family, source_len, halves })
    }
}

/// Converts up to eight bytes into the most significant bytes of a `u64`.
fn to_left_aligned_u64(bytes: &[u8]) -> u64 {
    let number = bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
    number.checked_shl(64 - 8 * bytes.len() as u32).unwrap_or(0)
}

/// Returns the OPT record, starting at its type field, if `bytes` contains exactly that record. Returns
/// `None` if there is any other record.
#[inline(always)]
pub(crate) fn sole_opt_record(bytes: &[u8]) -> Option<&[u8]> {
    let (&[root, high, low, .., len_high, len_low], options) = bytes.split_first_chunk::<EMPTY_OPT_LEN>()?;
    let is_exact_len = options.len() == usize::from(u16::from_be_bytes([len_high, len_low]));
    (is_exact_len && root == 0 && u16::from_be_bytes([high, low]) == OPT).then(|| &bytes[1..])
}

impl Edns {
    /// Parses an OPT record into `self`, which must be the default value. `record` starts at the type field
    /// and ends with the record.
    ///
    /// Options are skipped if the version is not 0, since the response is BADVERS regardless
    /// (RFC 6891 §6.1.3).
    #[inline(always)]
    pub(crate) fn parse_record(&mut self, record: &[u8]) -> Result<(), EdnsError> {
        let Some((fixed, mut options)) = record.split_first_chunk::<{ EMPTY_OPT_LEN - 1 }>() else {
            return Err(EdnsError::TruncatedOption);
        };
        let &[_, _, payload_high, payload_low, _, version, flags, ..] = fixed;
        self.payload_size = u16::from_be_bytes([payload_high, payload_low]).max(PAYLOAD_MIN);
        self.version = version;
        self.dnssec_ok = flags & 0x80 != 0;
        if version != 0 {
            return Ok(());
        }
        while let Some((&[code_high, code_low, len_high, len_low], rest)) = options.split_first_chunk() {
            let len = usize::from(u16::from_be_bytes([len_high, len_low]));
            let (option, next) = rest.split_at_checked(len).ok_or(EdnsError::TruncatedOption)?;
            match u16::from_be_bytes([code_high, code_low]) {
                CLIENT_SUBNET if self.subnet.is_some() => return Err(EdnsError::InvalidSubnet),
                CLIENT_SUBNET => self.subnet = Some(ClientSubnet::parse(option)?),
                code => self.parse_other_option(code, option)?,
            }
            options = next;
        }
        if options.is_empty() { Ok(()) } else { Err(EdnsError::TruncatedOption) }
    }

    /// Parses any option except the client subnet. Unknown options are ignored (RFC 6891 §6.1.2).
    fn parse_other_option(&mut self, code: u16, option: &[u8]) -> Result<(), EdnsError> {
        let flag = match code {
            // RFC 7873 §5.2: only the first one counts.
            COOKIE if self.requested.has_cookie() => 0,
            COOKIE => {
                self.cookie = CookieOption::parse(option).ok_or(EdnsError::InvalidCookie)?;
                RequestedOptions::COOKIE
            }
            // RFC 7828: a timeout sent by the client is meaningless (§3.2.1). UDP responses ignore the option
            // (§3.3.1).
            KEEPALIVE => RequestedOptions::KEEPALIVE,
            NSID => RequestedOptions::NSID,
            ZONE_VERSION => RequestedOptions::ZONE_VERSION,
            _ => 0,
        };
        self.requested.0 |= flag;
        Ok(())
    }

    pub(crate) fn cookie(&self) -> Option<&CookieOption> {
        self.requested.has_cookie().then_some(&self.cookie)
    }
}

/// Returns the length of the OPT record in a response that echoes `subnet`.
#[inline]
pub(crate) fn response_opt_len(subnet: Option<&ClientSubnet>) -> usize {
    EMPTY_OPT_LEN + subnet.map_or(0, |subnet| 8 + subnet.address_len())
}

/// Writes a response's OPT record at the start of `out` and returns its length.
///
/// `subnet` is the client subnet and the scope prefix length for which the answer is valid. FAMILY, SOURCE
/// and ADDRESS are echoed unchanged (RFC 7871 §7.2.1).
#[inline(always)]
pub(crate) fn write_opt(
    out: &mut [u8],
    payload_size: u16,
    rcode: u16,
    dnssec_ok: bool,
    subnet: Option<(&ClientSubnet, u8)>,
) -> usize {
    let [high, low] = payload_size.to_be_bytes();
    let mut offset = EMPTY_OPT_LEN;
    if let Some((subnet, scope_len)) = subnet {
        let address_len = subnet.address_len();
        let [family_high, family_low] = subnet.family.to_be_bytes();
        let fixed = [
            0,
            CLIENT_SUBNET as u8,
            0,
            4 + address_len as u8,
            family_high,
            family_low,
            subnet.source_len,
            scope_len,
        ];
        out[offset..offset + 8].copy_from_slice(&fixed);
        offset += 8;
        match out[offset..].first_chunk_mut() {
            Some(chunk) => *chunk = subnet.address_bytes(), // a fixed-size copy is faster; the excess lands past the end of the record
            None => out[offset..offset + address_len].copy_from_slice(&subnet.address_bytes()[..address_len]),
        }
        offset += address_len;
    }
    let [rdata_high, rdata_low] = ((offset - EMPTY_OPT_LEN) as u16).to_be_bytes();
    let extended_rcode = (rcode >> 4) as u8;
    let flags = if dnssec_ok { 0x80 } else { 0 };
    let fixed = [0, 0, OPT as u8, high, low, extended_rcode, 0, flags, 0, rdata_high, rdata_low];
    out[..EMPTY_OPT_LEN].copy_from_slice(&fixed);
    offset
}

/// Encrypted responses are padded to a multiple of this length (RFC 8467 §4.1).
const PADDING_BLOCK_LEN: usize = 468;

/// Pads a message that ends with the OPT record at `opt` in `buf` (RFC 7830), and returns its new length.
/// Leaves the message unchanged if the padding does not fit in `buf`.
pub(crate) fn pad_message(buf: &mut [u8], opt: Range<usize>) -> usize {
    let padding = opt.end..(opt.end + 4).next_multiple_of(PADDING_BLOCK_LEN);
    let Some(option) = buf.get_mut(padding.clone()) else { return opt.end };
    let (header, zeros) = option.split_at_mut(4);
    header[..2].copy_from_slice(&PADDING.to_be_bytes());
    header[2..].copy_from_slice(&(zeros.len() as u16).to_be_bytes());
    zeros.fill(0);
    let rdata_len = (padding.end - opt.start - EMPTY_OPT_LEN) as u16;
    buf[opt.start + EMPTY_OPT_LEN - 2..][..2].copy_from_slice(&rdata_len.to_be_bytes());
    padding.end
}

/// Response options that few queries request; see [`RequestedOptions`].
#[derive(Clone, Copy, Debug, Default)]
pub struct ResponseOptions<'t> {
    /// The server's identifier. If empty, the NSID option is omitted.
    pub nsid: &'t [u8],
    /// The client cookie and the server cookie.
    pub cookie: Option<[u8; COOKIE_LEN]>,
    /// The idle timeout for connections, in units of 100 ms.
    pub keepalive: Option<u16>,
    /// The label count of the zone's name, and its serial.
    pub zone_version: Option<(u8, u32)>,
    /// The extended error that explains the response; sent only if it fits (RFC 8914 §3).
    pub error: Option<&'static ExtendedError>,
}

/// An extended DNS error (RFC 8914): INFO-CODE and EXTRA-TEXT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExtendedError {
    /// INFO-CODE.
    pub code: u16,
    /// EXTRA-TEXT: UTF-8 without a trailing NUL.
    pub text: &'static str,
}

impl ResponseOptions<'_> {
    /// Returns the length of the options in bytes, excluding the optional extended error.
    pub(crate) fn len(&self) -> usize {
        let nsid = if self.nsid.is_empty() { 0 } else { 4 + self.nsid.len() };
        let cookie = self.cookie.map_or(0, |cookie| 4 + cookie.len());
        let keepalive = self.keepalive.map_or(0, |_| 6);
        nsid + cookie + keepalive + self.zone_version.map_or(0, |_| 10)
    }

    /// Appends the options to the OPT record of `len` bytes that [`write_opt()`] put at the start of `out`,
    /// and returns its new length. `out` must end at the message size limit. Anything that does not fit is
    /// omitted, starting with the text of the extended error.
    #[cold]
    pub(crate) fn append_to_opt(&self, out: &mut [u8], len: usize) -> usize {
        let capacity = out.len();
        let mut offset = len;
        let mut write_option = |code: u16, parts: [&[u8]; 2]| {
            let data_len: usize = parts.iter().map(|part| part.len()).sum();
            // The caller reserves this space, but a long signature may have used it.
            if offset + 4 + data_len > capacity {
                return offset;
            }
            for bytes in [&code.to_be_bytes(), &(data_len as u16).to_be_bytes()[..], parts[0], parts[1]] {
                out[offset..offset + bytes.len()].copy_from_slice(bytes);
                offset += bytes.len();
            }
            offset
        };

        let mut end = len;
        if !self.nsid.is_empty() {
            end = write_option(NSID, [self.nsid, &[]]);
        }
        if let Some(cookie) = &self.cookie {
            end = write_option(COOKIE, [cookie, &[]]);
        }
        if let Some(keepalive) = self.keepalive {
            end = write_option(KEEPALIVE, [&keepalive.to_be_bytes(), &[]]);
        }
        if let Some((labels, serial)) = self.zone_version {
            // RFC 9660 §2.1: TYPE 0 is SOA-SERIAL.
            end = write_option(ZONE_VERSION, [&[labels, 0], &serial.to_be_bytes()]);
        }
        if let Some(&ExtendedError { code, text }) = self.error {
            let text = if end + 6 + text.len() <= capacity { text } else { "" };
            if end + 6 + text.len() <= capacity {
                end = write_option(EXTENDED_ERROR, [&code.to_be_bytes(), text.as_bytes()]);
            }
        }

        let rdata_len = ((end - EMPTY_OPT_LEN) as u16).to_be_bytes();
        out[EMPTY_OPT_LEN - 2..EMPTY_OPT_LEN].copy_from_slice(&rdata_len);
        end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_subnet_option(bytes: &[u8]) -> Result<Edns, EdnsError> {
        let mut record =
            vec![0, 41, 4, 208, 0, 0, 0, 0, 0, bytes.len() as u8 + 4, 0, 8, 0, bytes.len() as u8];
        record.extend(bytes);
        parse_edns(&record)
    }

    fn parse_edns(record: &[u8]) -> Result<Edns, EdnsError> {
        let mut edns = Edns::default();
        edns.parse_record(record).map(|()| edns)
    }

    /// RFC 7871 §7.1.2 and §6.
    #[test]
    fn only_rfc_conformant_client_subnets_are_accepted() {
        let good = parse_subnet_option(&[0, 1, 24, 0, 192, 0, 2]).unwrap().subnet.unwrap();
        assert_eq!((good.source_len(), good.address()), (24, Some("192.0.2.0".parse().unwrap())));
        assert!(parse_subnet_option(&[0, 2, 32, 0, 0x20, 1, 0xd, 0xb8]).is_ok());
        assert_eq!(parse_subnet_option(&[0, 1, 0, 0]).unwrap().subnet.unwrap().address(), None);
        assert_eq!(
            parse_subnet_option(&[0, 0, 0, 0]).unwrap().subnet.unwrap().address(),
            None,
            "dig +subnet=0"
        );
        let bad: &[(&str, &[u8])] = &[
            ("unknown family", &[0, 3, 0, 0]),
            ("family 0 with an address", &[0, 0, 8, 0, 10]),
            ("SOURCE over 32", &[0, 1, 33, 0, 1, 2, 3, 4, 5]),
            ("SOURCE over 128", &[0, 2, 129, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17]),
            ("SCOPE in a query", &[0, 1, 24, 24, 192, 0, 2]),
            ("too few bytes", &[0, 1, 24, 0, 192, 0]),
            ("too many bytes", &[0, 1, 24, 0, 192, 0, 2, 0]),
            ("bits beyond SOURCE", &[0, 1, 23, 0, 192, 0, 3]),
            ("truncated", &[0, 1, 24]),
        ];
        for (case, bytes) in bad {
            assert_eq!(parse_subnet_option(bytes).unwrap_err(), EdnsError::InvalidSubnet, "{case}");
        }
    }

    #[test]
    fn two_client_subnets_or_an_option_past_the_end_are_malformed() {
        let option = [0, 8, 0, 4, 0, 1, 0, 0];
        let record = [&[0, 41, 4, 208, 0, 0, 0, 0, 0, 16][..], &option, &option].concat();
        assert!(parse_edns(&record).is_err());
        assert!(parse_edns(&[0, 41, 4, 208, 0, 0, 0, 0, 0, 4, 0, 3, 0, 1]).is_err());
        assert!(parse_edns(&[0, 41, 4, 208, 0, 0, 0, 0, 0, 1, 0]).is_err());
    }

    #[test]
    fn unknown_version_is_detected_before_parsing_options() {
        assert_eq!(parse_edns(&[0, 41, 4, 208, 0, 1, 0, 0, 0, 1, 0]).unwrap().version, 1);
    }

    #[test]
    fn response_echoes_subnet_with_scope_and_has_predicted_length() {
        let subnet = ClientSubnet::new("192.0.2.77".parse().unwrap(), 24).unwrap();
        let mut out = [0; 64];
        let len = write_opt(&mut out, 1232, 16, true, Some((&subnet, 16)));
        assert_eq!(len, response_opt_len(Some(&subnet)));
        assert_eq!(&out[..len], b"\0\0\x29\x04\xd0\x01\0\x80\0\0\x0b\0\x08\0\x07\0\x01\x18\x10\xc0\0\x02");
        let options = ResponseOptions { nsid: b"sin", ..ResponseOptions::default() };
        let end = options.append_to_opt(&mut out, len);
        assert_eq!(end, len + options.len());
        assert_eq!((&out[9..11], &out[len..end]), (&b"\0\x12"[..], &b"\0\x03\0\x03sin"[..]));
    }

    #[test]
    fn options_are_written_in_order_and_extended_error_only_if_it_fits() {
        let error = Some(&ExtendedError { code: 20, text: "not here" });
        let options = ResponseOptions {
            nsid: b"",
            cookie: Some([7; COOKIE_LEN]),
            keepalive: Some(100),
            zone_version: Some((3, 2026)),
            error,
        };
        let mut out = [0; 128];
        let len = write_opt(&mut out, 1232, 0, false, None);
        let end = options.append_to_opt(&mut out, len);
        let cookie = [&[0, 10, 0, 24][..], &[7; 24]].concat();
        let rest = b"\0\x0b\0\x02\0\x64\0\x13\0\x06\x03\0\0\0\x07\xea\0\x0f\0\x0a\0\x14not here";
        assert_eq!(out[len..end], [&cookie[..], rest].concat());
        assert_eq!(usize::from(out[10]), end - EMPTY_OPT_LEN);
        let len_without_error = len + options.len();
        assert_eq!(
            options.append_to_opt(&mut out[..end - 1], len),
            len_without_error + 6,
            "only the code fits"
        );
        assert_eq!(
            options.append_to_opt(&mut out[..len_without_error + 5], len),
            len_without_error,
            "the extended error is omitted"
        );
    }

    /// RFC 6891 §6.1.2, RFC 7873 §4, RFC 7828 §3.2.1.
    #[test]
    fn other_options_are_parsed_or_ignored() {
        let parse_options = |options: &[u8]| {
            let len = (options.len() as u16).to_be_bytes();
            parse_edns(&[&[0, 41, 4, 208, 0, 0, 0, 0][..], &len, options].concat())
        };
        let all =
            parse_options(b"\0\x03\0\0\0\x0b\0\0\0\x13\0\0\xff\xfe\0\x01x\0\x0a\0\x08abcdefgh").unwrap();
        assert!(
            all.requested.has_nsid()
                && all.requested.has_keepalive()
                && all.requested.has_zone_version()
                && all.requested.has_cookie()
        );
        assert_eq!(all.cookie().unwrap().client, *b"abcdefgh");
        assert!(parse_options(b"").unwrap().requested.is_empty());
        for len in 0..=48u8 {
            let option = [&[0, 10, 0, len][..], &[1; 48][..usize::from(len)]].concat();
            assert_eq!(
                parse_options(&option).is_ok(),
                len == 8 || (16..=40).contains(&len),
                "cookie length {len}"
            );
            let twice = [&option[..], &option].concat();
            assert_eq!(
                parse_options(&twice).is_ok(),
                parse_options(&option).is_ok(),
                "only the first cookie counts"
            );
        }
    }
}
