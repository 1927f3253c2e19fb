//! DNS cookies (RFC 7873) with interoperable server cookies (RFC 9018), so that the servers of an anycast set
//! accept each other's cookies.

use std::net::IpAddr;

use siphasher::sip::SipHasher24;

/// Length of a client cookie in bytes.
pub(crate) const CLIENT_COOKIE_LEN: usize = 8;
/// Length of our server cookies in bytes: version, three reserved bytes, timestamp and hash (RFC 9018 §4).
pub(crate) const SERVER_COOKIE_LEN: usize = 16;
/// Length in bytes of a COOKIE option with both a client and a server cookie.
pub(crate) const COOKIE_LEN: usize = CLIENT_COOKIE_LEN + SERVER_COOKIE_LEN;
/// Length of a server secret in bytes.
pub const COOKIE_SECRET_LEN: usize = 16;

/// The valid lengths of any server's cookie (RFC 7873 §4).
const SERVER_COOKIE_LEN_MIN: usize = 8;
const SERVER_COOKIE_LEN_MAX: usize = 32;
/// The server cookie version defined by RFC 9018.
const VERSION: u8 = 1;
/// The maximum age of a valid server cookie (RFC 9018 §4.3).
const AGE_S_MAX: u32 = 3600;
/// The age after which a server cookie is still valid but is replaced with a new one (RFC 9018 §4.3).
const RENEW_AFTER_SECS: u32 = 1800;
/// How far in the future a timestamp may be, since another server's clock may be ahead (RFC 9018 §4.3).
const CLOCK_SKEW_S_MAX: u32 = 300;

/// The COOKIE option of a query.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CookieOption {
    pub client: [u8; CLIENT_COOKIE_LEN],
    /// The server cookie, if it has the same length as ours.
    server: Option<[u8; SERVER_COOKIE_LEN]>,
    /// Whether the query had a server cookie of any length.
    has_server: bool,
}

impl CookieOption {
    /// Parses the option. Returns `None` if its length is invalid (FORMERR, RFC 7873 §5.2.2).
    pub(super) fn parse(option: &[u8]) -> Option<CookieOption> {
        let (client, server) = option.split_first_chunk()?;
        let has_server = !server.is_empty();
        let is_valid_len =
            !has_server || (SERVER_COOKIE_LEN_MIN..=SERVER_COOKIE_LEN_MAX).contains(&server.len());
        is_valid_len.then_some(CookieOption { client: *client, server: server.try_into().ok(), has_server })
    }
}

/// The result of verifying a query's cookie.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CookieStatus {
    /// The client sent a valid server cookie, so its address is not spoofed.
    Valid,
    /// The client sent only a client cookie.
    ClientOnly,
    /// The client's server cookie is expired, from another server, or forged.
    Invalid,
}

/// The secrets for server cookies. The first generates cookies, and all of them verify. All servers of an
/// anycast set need the same secrets.
///
/// To rotate a secret (RFC 9018 §5), append the new one on all servers, then move it to the front on all
/// servers, and remove the old one an hour later.
#[derive(Clone, Default, PartialEq, Eq, derive_more::Debug)]
#[debug("{} secrets", _0.len())]
pub struct CookieSecrets(Box<[[u8; COOKIE_SECRET_LEN]]>);

impl CookieSecrets {
    /// An empty list disables cookies.
    pub fn new(secrets: Vec<[u8; COOKIE_SECRET_LEN]>) -> CookieSecrets {
        CookieSecrets(secrets.into())
    }

    /// Verifies a cookie from `peer`, and returns its status and the COOKIE option for the response. Returns
    /// `None` if cookies are disabled.
    pub(crate) fn verify_cookie(
        &self,
        cookie: &CookieOption,
        peer: IpAddr,
        unix_secs: u64,
    ) -> Option<(CookieStatus, [u8; COOKIE_LEN])> {
        let (primary, _) = self.0.split_first()?;
        let now = unix_secs as u32; // RFC 9018 §4.3: serial number arithmetic, so it may wrap
        let mut status = if cookie.has_server { CookieStatus::Invalid } else { CookieStatus::ClientOnly };
        if let Some(server) = &cookie.server
            && self.0.iter().any(|secret| has_valid_hash(secret, &cookie.client, server, peer))
            && let Some(age_secs) = cookie_age_secs(server, now)
        {
            status = CookieStatus::Valid;
            // A recent cookie from the primary secret is returned unchanged.
            if age_secs <= RENEW_AFTER_SECS && has_valid_hash(primary, &cookie.client, server, peer) {
                return Some((status, concat_cookies(&cookie.client, server)));
            }
        }
        Some((
            status,
            concat_cookies(&cookie.client, &generate_server_cookie(primary, &cookie.client, peer, now)),
        ))
    }
}

/// Builds the data of a COOKIE option: the client cookie, then the server cookie.
fn concat_cookies(client: &[u8; CLIENT_COOKIE_LEN], server: &[u8; SERVER_COOKIE_LEN]) -> [u8; COOKIE_LEN] {
    let mut option = [0; COOKIE_LEN];
    option[..CLIENT_COOKIE_LEN].copy_from_slice(client);
    option[CLIENT_COOKIE_LEN..].copy_from_slice(server);
    option
}

/// Returns the age of a server cookie, or `None` if it has expired or its timestamp is too far in the future.
fn cookie_age_secs(server: &[u8; SERVER_COOKIE_LEN], now: u32) -> Option<u32> {
    let &[_, _, _, _, a, b, c, d, ..] = server;
    let age_secs = now.wrapping_sub(u32::from_be_bytes([a, b, c, d])).cast_signed();
    let is_valid = (-CLOCK_SKEW_S_MAX.cast_signed()..=AGE_S_MAX.cast_signed()).contains(&age_secs);
    is_valid.then_some(age_secs.max(0).cast_unsigned())
}

/// Generates a server cookie with the timestamp `now`.
fn generate_server_cookie(
    secret: &[u8; COOKIE_SECRET_LEN],
    client: &[u8; CLIENT_COOKIE_LEN],
    peer: IpAddr,
    now: u32,
) -> [u8; SERVER_COOKIE_LEN] {
    let mut server = [0; SERVER_COOKIE_LEN];
    server[0] = VERSION;
    server[4..8].copy_from_slice(&now.to_be_bytes());
    let hash = compute_hash(secret, client, &server, peer);
    server[8..].copy_from_slice(&hash);
    server
}

/// Returns whether a server cookie was generated with `secret`. Reserved bytes are hashed as received.
fn has_valid_hash(
    secret: &[u8; COOKIE_SECRET_LEN],
    client: &[u8; CLIENT_COOKIE_LEN],
    server: &[u8; SERVER_COOKIE_LEN],
    peer: IpAddr,
) -> bool {
    // Compare as one 64-bit word, so that timing does not reveal how many bytes of a guess are correct.
    let presented =
        u64::from_ne_bytes(server[8..].try_into().expect("a 16-byte server cookie ends with an 8-byte hash"));
    server[0] == VERSION && u64::from_ne_bytes(compute_hash(secret, client, server, peer)) == presented
}

/// Computes the SipHash-2-4 of the client cookie, version, reserved bytes, timestamp and client address
/// (RFC 9018 §4.4).
fn compute_hash(
    secret: &[u8; COOKIE_SECRET_LEN],
    client: &[u8; CLIENT_COOKIE_LEN],
    server: &[u8; SERVER_COOKIE_LEN],
    peer: IpAddr,
) -> [u8; 8] {
    let mut message = [0; CLIENT_COOKIE_LEN + 8 + 16];
    message[..CLIENT_COOKIE_LEN].copy_from_slice(client);
    message[CLIENT_COOKIE_LEN..16].copy_from_slice(&server[..8]);
    let end = match peer {
        IpAddr::V4(v4) => {
            message[16..20].copy_from_slice(&v4.octets());
            20
        }
        IpAddr::V6(v6) => {
            message[16..32].copy_from_slice(&v6.octets());
            32
        }
    };
    SipHasher24::new_with_key(secret).hash(&message[..end]).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode_hex<const N: usize>(hex: &str) -> [u8; N] {
        let byte_at = |index: usize| u8::from_str_radix(&hex[index * 2..index * 2 + 2], 16).unwrap();
        std::array::from_fn(byte_at)
    }

    const SECRET: &str = "e5e973e5a6b2a43f48e7dc849e37bfcf";

    fn verify_hex_cookie(
        secrets: &[&str],
        peer: &str,
        cookie: &str,
        unix_secs: u64,
    ) -> (CookieStatus, String) {
        let secrets = CookieSecrets::new(secrets.iter().map(|secret| decode_hex(secret)).collect());
        let option: Vec<u8> =
            (0..cookie.len() / 2).map(|index| decode_hex::<24>(&format!("{cookie:0<48}"))[index]).collect();
        let (status, answer) = secrets
            .verify_cookie(&CookieOption::parse(&option).unwrap(), peer.parse().unwrap(), unix_secs)
            .unwrap();
        (status, answer.iter().map(|byte| format!("{byte:02x}")).collect())
    }

    /// RFC 9018, Appendix A.1.
    #[test]
    fn new_client_gets_a_server_cookie() {
        let (status, answer) =
            verify_hex_cookie(&[SECRET], "198.51.100.100", "2464c4abcf10c957", 1_559_731_985);
        assert_eq!(
            (status, &*answer),
            (CookieStatus::ClientOnly, "2464c4abcf10c957010000005cf79f111f8130c3eee29480")
        );
    }

    /// RFC 9018, Appendix A.2: 40 minutes later.
    #[test]
    fn old_cookie_is_renewed_and_recent_cookie_is_echoed() {
        let cookie = "2464c4abcf10c957010000005cf79f111f8130c3eee29480";
        let (status, answer) = verify_hex_cookie(&[SECRET], "198.51.100.100", cookie, 1_559_734_385);
        assert_eq!(
            (status, &*answer),
            (CookieStatus::Valid, "2464c4abcf10c957010000005cf7a871d4a564a1442aca77")
        );
        assert_eq!(
            verify_hex_cookie(&[SECRET], "198.51.100.100", cookie, 1_559_731_985 + 60),
            (CookieStatus::Valid, cookie.into())
        );
    }

    /// RFC 9018, Appendix A.3: reserved bytes are hashed as received. By the time of the RFC's response, the
    /// cookie has expired.
    #[test]
    fn reserved_bytes_are_hashed_as_received() {
        let cookie = "fc93fc62807ddb8601abcdef5cf78f71a314227b6679ebf5";
        assert_eq!(
            verify_hex_cookie(&[SECRET], "203.0.113.203", cookie, 1_559_727_985).0,
            CookieStatus::Valid
        );
        let (status, answer) = verify_hex_cookie(&[SECRET], "203.0.113.203", cookie, 1_559_734_700);
        assert_eq!(
            (status, &*answer),
            (CookieStatus::Invalid, "fc93fc62807ddb86010000005cf7a9acf73a7810aca2381e")
        );
    }

    /// RFC 9018, Appendix A.4.
    #[test]
    fn cookie_from_old_secret_is_valid_and_renewed_with_primary() {
        let secrets = ["445536bcd2513298075a5d379663c962", "dd3bdf9344b678b185a6f5cb60fca715"];
        let cookie = "22681ab97d52c298010000005cf7c57926556bd0934c72f8";
        let peer = "2001:db8:220:1:59de:d0f4:8769:82b8";
        let (status, answer) = verify_hex_cookie(&secrets, peer, cookie, 1_559_741_961);
        assert_eq!(
            (status, &*answer),
            (CookieStatus::Valid, "22681ab97d52c298010000005cf7c609a6bb79d16625507a")
        );
        assert_eq!(verify_hex_cookie(&secrets[..1], peer, cookie, 1_559_741_961).0, CookieStatus::Invalid);
    }

    #[test]
    fn timestamps_are_valid_from_an_hour_ago_to_five_minutes_ahead() {
        let cookie = "2464c4abcf10c957010000005cf79f111f8130c3eee29480";
        let status = |unix_secs| verify_hex_cookie(&[SECRET], "198.51.100.100", cookie, unix_secs).0;
        let issued_at = 1_559_731_985;
        assert_eq!([issued_at + 3600, issued_at - 300].map(status), [CookieStatus::Valid; 2]);
        assert_eq!([issued_at + 3601, issued_at - 301].map(status), [CookieStatus::Invalid; 2]);
    }

    #[test]
    fn server_cookie_is_bound_to_address_and_client_cookie() {
        let status = |peer, cookie| verify_hex_cookie(&[SECRET], peer, cookie, 1_559_731_985).0;
        assert_eq!(
            status("198.51.100.101", "2464c4abcf10c957010000005cf79f111f8130c3eee29480"),
            CookieStatus::Invalid
        );
        assert_eq!(
            status("198.51.100.100", "2464c4abcf10c956010000005cf79f111f8130c3eee29480"),
            CookieStatus::Invalid
        );
        assert_eq!(
            status("198.51.100.100", "2464c4abcf10c957010000005cf79f11"),
            CookieStatus::Invalid,
            "a server cookie in another server's format"
        );
    }

    #[test]
    fn cookies_are_disabled_without_a_secret() {
        let cookie = CookieOption::parse(&[1; 8]).unwrap();
        assert_eq!(CookieSecrets::default().verify_cookie(&cookie, "192.0.2.1".parse().unwrap(), 0), None);
    }
}
