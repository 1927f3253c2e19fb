//! Builds the SDP offer of a WHIP publisher (RFC 8866, RFC 9725), and parses the parts of the answer that a
//! probe needs.

use std::fmt::Write;
use std::net::{IpAddr, SocketAddr};

/// Maximum length of a username fragment or password, in characters (RFC 8839 §5.4). The RFC's minimums of 4
/// and 22 are not enforced.
const MAX_CREDENTIAL_LEN: usize = 256;
/// Maximum number of candidates that are parsed.
const MAX_CANDIDATES: usize = 64;

/// The ICE credentials of one peer (RFC 8839 §5.4).
#[derive(Clone, Debug, PartialEq)]
pub(super) struct IceCredentials {
    pub(super) ufrag: String,
    pub(super) password: String,
}

/// The parts of an SDP answer that a probe needs.
#[derive(Debug, PartialEq)]
pub(super) struct SdpAnswer {
    pub(super) credentials: IceCredentials,
    /// The server's UDP candidates.
    pub(super) candidates: Vec<SocketAddr>,
}

/// Offers Opus audio and H.264 video, as an encoder would. `fingerprint` need not match a certificate,
/// because the probe ends before DTLS starts.
pub(super) fn build_offer(local: &IceCredentials, fingerprint: &[u8; 32]) -> String {
    let fingerprint: Vec<String> = fingerprint.iter().map(|byte| format!("{byte:02X}")).collect();
    let transport = format!(
        "c=IN IP4 0.0.0.0\r\na=ice-ufrag:{}\r\na=ice-pwd:{}\r\na=fingerprint:sha-256 {}\r\na=setup:actpass\r\n\
         a=sendonly\r\na=rtcp-mux\r\n",
        local.ufrag,
        local.password,
        fingerprint.join(":"),
    );
    let source = |ssrc: u32, kind: &str| {
        format!(
            "a=msid:steerdns {kind}\r\na=ssrc:{ssrc} cname:steerdns\r\na=ssrc:{ssrc} msid:steerdns {kind}\r\n"
        )
    };
    let mut text = String::from(
        "v=0\r\no=- 1 1 IN IP4 127.0.0.1\r\ns=-\r\nt=0 0\r\na=group:BUNDLE 0 1\r\na=msid-semantic:WMS *\r\n",
    );
    let mut add_media = |media: &str, mid: u32, codec: &str, source: &str| {
        write!(text, "{media}\r\n{transport}a=mid:{mid}\r\n{codec}{source}")
            .expect("writing to a String cannot fail");
    };
    let opus = "a=rtpmap:111 opus/48000/2\r\na=fmtp:111 minptime=10;useinbandfec=1\r\n";
    add_media("m=audio 9 UDP/TLS/RTP/SAVPF 111", 0, opus, &source(1001, "audio"));
    let h264 = "a=rtpmap:96 H264/90000\r\na=rtcp-fb:96 nack\r\na=rtcp-fb:96 nack pli\r\n\
                a=fmtp:96 level-asymmetry-allowed=1;packetization-mode=1;profile-level-id=42e01f\r\n";
    add_media("m=video 9 UDP/TLS/RTP/SAVPF 96", 1, h264, &source(1002, "video"));
    text
}

/// Parses the ICE candidates and the first ICE credentials in a WebRTC SDP answer. All media are bundled, so
/// one set of credentials is enough.
pub(super) fn parse_answer(text: &[u8]) -> Result<SdpAnswer, &'static str> {
    let text = str::from_utf8(text).map_err(|_| "SDP answer is not valid UTF-8")?;
    let mut ufrag = None;
    let mut password = None;
    let mut candidates = Vec::new();
    for line in text.lines() {
        let Some((name, value)) = line.strip_prefix("a=").and_then(|line| line.split_once(':')) else {
            continue;
        };
        match name {
            "ice-ufrag" => ufrag = ufrag.or(Some(value.trim())),
            "ice-pwd" => password = password.or(Some(value.trim())),
            "candidate" if candidates.len() < MAX_CANDIDATES => candidates.extend(parse_candidate(value)),
            _ => {}
        }
    }
    let has_valid_len = |credential: &&str| (1..=MAX_CREDENTIAL_LEN).contains(&credential.len());
    let ufrag = ufrag.filter(has_valid_len).ok_or("SDP answer has no valid ice-ufrag")?.to_owned();
    let password = password.filter(has_valid_len).ok_or("SDP answer has no valid ice-pwd")?.to_owned();
    Ok(SdpAnswer { credentials: IceCredentials { ufrag, password }, candidates })
}

/// Parses the address and port from an SDP ICE candidate: `foundation component transport priority address
/// port …` (RFC 8839 §5.1). Returns `None` if the candidate is not UDP or uses a hostname.
fn parse_candidate(value: &str) -> Option<SocketAddr> {
    let mut fields = value.split_ascii_whitespace();
    let transport = fields.nth(2)?;
    let address: IpAddr = fields.nth(1)?.parse().ok()?;
    let port: u16 = fields.next()?.parse().ok()?;
    (transport.eq_ignore_ascii_case("udp") && port != 0).then(|| SocketAddr::new(address, port))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::*;

    #[test]
    fn an_answer_has_credentials_and_candidates() {
        let text = "v=0\r\no=- 1 1 IN IP4 0.0.0.0\r\na=ice-lite\r\nm=audio 9 UDP/TLS/RTP/SAVPF 111\r\na=ice-ufrag:abcd\r\n\
                    a=ice-pwd:0123456789012345678901\r\na=candidate:0 1 udp 2130706431 192.0.2.1 8000 typ host generation 0\r\n\
                    a=candidate:1 1 TCP 1 192.0.2.1 8001 typ host tcptype passive\r\n\
                    a=candidate:2 1 UDP 1 2001:db8::1 8000 typ host\r\na=candidate:3 1 udp 1 x.local 8000 typ host\r\n\
                    a=candidate:4 1 udp\r\nm=video 9 UDP/TLS/RTP/SAVPF 96\r\na=ice-ufrag:later\r\na=ice-pwd:later\r\n";
        let credentials = IceCredentials { ufrag: "abcd".into(), password: "0123456789012345678901".into() };
        let candidates =
            ["192.0.2.1:8000", "[2001:db8::1]:8000"].map(|address| address.parse().unwrap()).to_vec();
        assert_eq!(parse_answer(text.as_bytes()), Ok(SdpAnswer { credentials, candidates }));
    }

    #[test]
    fn an_answer_without_credentials_is_an_error() {
        assert_eq!(parse_answer(b"v=0\r\n"), Err("SDP answer has no valid ice-ufrag"));
        assert_eq!(parse_answer(b"a=ice-ufrag:a\r\na=ice-pwd:\r\n"), Err("SDP answer has no valid ice-pwd"));
        assert_eq!(parse_answer(&[0xFF]), Err("SDP answer is not valid UTF-8"));
    }

    #[test]
    fn offer_can_be_parsed_as_an_answer() {
        let local = IceCredentials { ufrag: "abcd".into(), password: "p".repeat(24) };
        let text = build_offer(&local, &[0xAB; 32]);
        assert_eq!(parse_answer(text.as_bytes()).unwrap().credentials, local);
        assert!(text.lines().all(|line| line.as_bytes()[1] == b'='), "{text}");
        assert_eq!(text.matches("\r\n").count(), text.lines().count());
    }

    proptest! {
        #[test]
        fn parsing_never_panics(text in "(a=(candidate|ice-ufrag|ice-pwd):[a-z0-9 .:]{0,60}\r\n|\\PC{0,20}\r\n){0,30}") {
            let _ = parse_answer(text.as_bytes());
        }
    }
}
