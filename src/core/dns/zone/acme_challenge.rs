//! ACME DNS-01 challenges (RFC 8555 §8.4). Loading the configuration creates the challenge names, each with a
//! TXT RRset. UPDATE and the API add and remove the tokens, which also expire.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::dns::wire::name::Name;

/// The TTL of the TXT records in seconds. It is short so that the CA's resolver sees a new token quickly.
pub(crate) const CHALLENGE_TTL_SECS: u32 = 1;
/// The RDATA served when there is no token: one empty string. CAs search all TXT records for their token and
/// ignore this one.
pub(crate) const PLACEHOLDER_RDATA: &[u8] = &[0];
/// The maximum number of tokens at one name. A certificate for a name and its wildcard needs two, and several
/// machines may renew at once.
pub const TOKENS_PER_NAME_MAX: usize = 32;
/// The maximum RDATA length of a token: one character-string. ACME tokens have 43 characters.
pub(crate) const TOKEN_RDATA_LEN_MAX: usize = 256;

/// A name whose TXT records can change while the server runs.
#[derive(Clone, Debug, PartialEq)]
pub struct ChallengeName {
    /// The name being validated, prefixed with `_acme-challenge`.
    pub owner: Name,
    /// The names of the TSIG keys that may change the tokens by UPDATE.
    pub keys: Vec<Name>,
    /// How long a token is served if no client removes it.
    pub token_lifetime: Duration,
}

/// A TXT value published at a challenge name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChallengeToken {
    /// The token as TXT RDATA.
    pub rdata: Arc<[u8]>,
    /// When the token expires.
    pub expires_at: Instant,
    /// The client that added the token by UPDATE; `None` if the API added it or the server has since
    /// restarted.
    pub client: Option<AcmeClientId>,
}

/// Identifies an UPDATE client by its key name and address. Both are needed, since machines that share a
/// certificate often share the key.
pub type AcmeClientId = Arc<str>;

/// A change to the tokens at one name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenChange {
    /// Adds this token, or extends its expiry if it already exists.
    Add(Box<[u8]>, Option<AcmeClientId>),
    /// Restores this token with its original expiry.
    Restore(ChallengeToken),
    Remove(Box<[u8]>),
    /// Removes all tokens.
    Clear,
    /// Removes the tokens that this client added. Some ACME clients delete all tokens before adding their own
    /// or when they finish, even though other machines may be validating the same name.
    ClearByClient(AcmeClientId),
}

/// Why a token was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub enum AddTokenError {
    #[display("the name already has the maximum of {TOKENS_PER_NAME_MAX} ACME challenge tokens")]
    TooManyTokens,
    #[display("an ACME challenge token must be valid TXT data of at most {} bytes", TOKEN_RDATA_LEN_MAX - 1)]
    InvalidRdata,
}

/// The tokens of all challenge names. Names without tokens are omitted.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ChallengeStore(BTreeMap<Name, Vec<ChallengeToken>>);

impl ChallengeStore {
    pub fn tokens_for(&self, owner: &Name) -> &[ChallengeToken] {
        self.0.get(owner).map_or(&[], |tokens| tokens)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Name, &[ChallengeToken])> {
        self.0.iter().map(|(owner, tokens)| (owner, &tokens[..]))
    }

    /// An added token expires at `expires_at`. A rejected token changes nothing.
    pub fn apply_change(
        &mut self,
        owner: &Name,
        change: &TokenChange,
        expires_at: Instant,
    ) -> Result<(), AddTokenError> {
        let tokens = self.0.entry(owner.clone()).or_default();
        let result = match change {
            TokenChange::Clear => {
                tokens.clear();
                Ok(())
            }
            TokenChange::ClearByClient(client) => {
                tokens.retain(|token| token.client.as_ref() != Some(client));
                Ok(())
            }
            TokenChange::Remove(rdata) => {
                tokens.retain(|token| *token.rdata != **rdata);
                Ok(())
            }
            TokenChange::Restore(token) => {
                tokens.retain(|other| other.rdata != token.rdata);
                tokens.push(token.clone());
                Ok(())
            }
            TokenChange::Add(rdata, _) if !is_valid_token_rdata(rdata) => Err(AddTokenError::InvalidRdata),
            TokenChange::Add(rdata, client) => {
                match tokens.iter().position(|token| *token.rdata == **rdata) {
                    Some(index) => {
                        tokens[index].expires_at = expires_at;
                        Ok(())
                    }
                    None if tokens.len() >= TOKENS_PER_NAME_MAX => Err(AddTokenError::TooManyTokens),
                    None => {
                        tokens.push(ChallengeToken {
                            rdata: (**rdata).into(),
                            expires_at,
                            client: client.clone(),
                        });
                        Ok(())
                    }
                }
            }
        };

        if tokens.is_empty() {
            self.0.remove(owner);
        }
        result
    }

    pub(crate) fn has_expired_tokens(&self, now: Instant) -> bool {
        self.0.values().flatten().any(|token| token.expires_at <= now)
    }

    /// Removes expired ACME challenge tokens, and all tokens at names for which `is_challenge_name` no longer
    /// returns true.
    pub(crate) fn remove_expired(&mut self, now: Instant, is_challenge_name: impl Fn(&Name) -> bool) {
        self.0.retain(|owner, tokens| {
            tokens.retain(|token| token.expires_at > now);
            !tokens.is_empty() && is_challenge_name(owner)
        });
    }
}

fn is_valid_token_rdata(rdata: &[u8]) -> bool {
    let mut offset = 0;
    while offset < rdata.len() {
        offset += 1 + usize::from(rdata[offset]);
    }
    offset == rdata.len() && (1..=TOKEN_RDATA_LEN_MAX).contains(&rdata.len())
}

/// Encodes `text` as TXT RDATA. Returns `None` if it is too long for one character-string.
pub fn encode_txt_rdata(text: &str) -> Option<Box<[u8]>> {
    let len = u8::try_from(text.len()).ok()?;
    Some([&[len][..], text.as_bytes()].concat().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add_token(text: &str) -> TokenChange {
        TokenChange::Add(encode_txt_rdata(text).unwrap(), None)
    }

    #[test]
    fn clearing_own_tokens_keeps_those_of_other_clients() {
        let expires_at = Instant::now();
        let owner = Name::root();
        let [first, second] = ["acme. 192.0.2.1", "acme. 192.0.2.2"].map(AcmeClientId::from);
        let mut tokens = ChallengeStore::default();
        for (text, client) in [("a", &first), ("b", &second)] {
            // Lego and Traefik delete all tokens first, then add their own.
            tokens.apply_change(&owner, &TokenChange::ClearByClient(client.clone()), expires_at).unwrap();
            tokens
                .apply_change(
                    &owner,
                    &TokenChange::Add(encode_txt_rdata(text).unwrap(), Some(client.clone())),
                    expires_at,
                )
                .unwrap();
        }
        assert_eq!(tokens.tokens_for(&owner).len(), 2);
        tokens.apply_change(&owner, &TokenChange::ClearByClient(first), expires_at).unwrap();
        assert_eq!(
            tokens.tokens_for(&owner).iter().map(|token| &*token.rdata).collect::<Vec<_>>(),
            [b"\x01b"]
        );
        tokens.apply_change(&owner, &TokenChange::Clear, expires_at).unwrap();
        assert_eq!(tokens, ChallengeStore::default());
    }

    #[test]
    fn tokens_coexist_until_removed_or_expired() {
        let now = Instant::now();
        let owner = Name::parse("_acme-challenge.play.", None).unwrap();
        let later = |seconds| now + Duration::from_secs(seconds);
        let mut tokens = ChallengeStore::default();
        for (text, expires_at) in [("a", 10), ("b", 20), ("a", 30)] {
            tokens.apply_change(&owner, &add_token(text), later(expires_at)).unwrap();
        }
        assert_eq!(tokens.tokens_for(&owner).len(), 2, "a duplicate token is stored once");
        assert!(!tokens.has_expired_tokens(later(19)) && tokens.has_expired_tokens(later(20)));
        let before = tokens.clone();
        tokens.apply_change(&owner, &TokenChange::Clear, now).unwrap();
        for token in before.tokens_for(&owner) {
            tokens.apply_change(&owner, &TokenChange::Restore(token.clone()), later(99)).unwrap();
        }
        assert_eq!(tokens, before, "restored tokens keep their original expiry");
        tokens.remove_expired(later(20), |_| true);
        assert_eq!(*tokens.tokens_for(&owner)[0].rdata, *b"\x01a");
        tokens.apply_change(&owner, &TokenChange::Remove(encode_txt_rdata("b").unwrap()), later(0)).unwrap();
        tokens.apply_change(&owner, &TokenChange::Remove(encode_txt_rdata("a").unwrap()), later(0)).unwrap();
        assert_eq!(tokens, ChallengeStore::default());
    }

    #[test]
    fn token_count_and_size_are_limited() {
        let now = Instant::now();
        let owner = Name::root();
        let mut tokens = ChallengeStore::default();
        for number in 0..TOKENS_PER_NAME_MAX {
            tokens.apply_change(&owner, &add_token(&number.to_string()), now).unwrap();
        }
        assert_eq!(tokens.apply_change(&owner, &add_token("more"), now), Err(AddTokenError::TooManyTokens));
        assert_eq!(tokens.apply_change(&owner, &add_token("7"), now), Ok(()));
        tokens.apply_change(&owner, &TokenChange::Clear, now).unwrap();
        for invalid in [&b""[..], b"\x02a", b"\x01ab", &[&[255][..], &[b'a'; 255], &[0]].concat()] {
            assert_eq!(
                tokens.apply_change(&owner, &TokenChange::Add(invalid.into(), None), now),
                Err(AddTokenError::InvalidRdata),
                "{invalid:?}"
            );
        }
        assert!(
            encode_txt_rdata(&"a".repeat(255)).is_some_and(|rdata| is_valid_token_rdata(&rdata))
                && encode_txt_rdata(&"a".repeat(256)).is_none()
        );
        assert_eq!(tokens, ChallengeStore::default());
    }
}
