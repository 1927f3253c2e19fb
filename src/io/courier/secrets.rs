//! Takes our secrets out of what receivers say. Web frameworks repeat the path of a request in their errors, and programs print their
//! credentials; such texts go to the log.

use std::cmp::Reverse;

use crate::insight::alert::condition::sanitize_line;
use crate::insight::alert::receiver::{ExecReceiverConfig, SecretString, WebhookEndpoint};

/// A secret of at least this many octets is hidden wherever it stands; a shorter one only as a word of its own.
const LONG: usize = 8;

/// The texts that no message repeats.
pub(super) struct Secrets(Vec<String>);

impl Secrets {
    /// The secrets of a request to `path`: the token, and whatever looks like one in the path or a header, since operators may write it
    /// there.
    pub(super) fn of_request(hook: &WebhookEndpoint, path: &SecretString) -> Secrets {
        let headers = hook.headers.iter().filter(|(name, _)| name != "content-type").map(|(_, value)| value);
        let pieces = headers.chain([path]).flat_map(|text| text.0.split(['/', '?', '&', '=', ' ']));
        let mut all: Vec<String> = pieces.filter(|piece| looks_random(piece)).map(str::to_owned).collect();
        if let Some(SecretString(token)) = &hook.token {
            all.extend([token.clone(), form_urlencoded::byte_serialize(token.as_bytes()).collect()]);
        }
        Secrets::new(all)
    }

    /// The secrets of a program: the values of its `env_file` but short ones, such as `1`, and arguments that look like a secret.
    pub(super) fn of_program(notifier: &ExecReceiverConfig) -> Secrets {
        let values = notifier.environment.iter().map(|(_, value)| &*value.0).filter(|value| value.len() >= 4);
        let words = notifier.command.iter().skip(1).flat_map(|word| word.0.split(['/', '=', ' ', '"', '\'']));
        Secrets::new(values.chain(words.filter(|word| looks_random(word))).map(str::to_owned).collect())
    }

    fn new(mut all: Vec<String>) -> Secrets {
        // One secret may be a part of another.
        all.sort_by_key(|secret| Reverse(secret.len()));
        Secrets(all)
    }

    /// A receiver's text as one short line, with `…` for each secret. Secrets go before the text is cut, which could leave half of one.
    pub(super) fn hidden_in(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for secret in &self.0 {
            let (mut kept, mut from) = (String::new(), 0);
            for (at, _) in text.match_indices(secret.as_str()) {
                let end = at + secret.len();
                let is_in_word = text[..at].ends_with(char::is_alphanumeric)
                    || text[end..].starts_with(char::is_alphanumeric);
                if secret.len() >= LONG || !is_in_word {
                    kept.extend([&text[from..at], "…"]);
                    from = end;
                }
            }
            text = kept + &text[from..];
        }
        sanitize_line(&text.split_whitespace().collect::<Vec<_>>().join(" "))
    }
}

/// Whether a word may be a secret: words of a language are shorter, and have no digits.
fn looks_random(word: &str) -> bool {
    word.len() >= 2 * LONG
        || word.len() >= LONG && word.contains(|character: char| character.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_that_repeats_the_request_shows_no_secret() {
        let headers = vec![("authorization".into(), SecretString("Basic QUN4OnRvaw==".into()))];
        let hook = WebhookEndpoint {
            token: Some(SecretString("1:tok".into())),
            headers,
            ..WebhookEndpoint::localhost()
        };
        let secrets =
            Secrets::of_request(&hook, &SecretString("/services/a1b2c3d4e5?sign=qiQLkEQ8DJ%3D".into()));
        let said = "Cannot POST /services/a1b2c3d4e5?sign=qiQLkEQ8DJ%3D\n  with 1:tok, 1%3Atok, QUN4OnRvaw==: 1:token";
        assert_eq!(secrets.hidden_in(said), "Cannot POST /services/…?sign=… with …, …, …==: 1:token");
        let at_the_cut = secrets.hidden_in(&format!("{}a1b2c3d4e5", "x".repeat(295)));
        assert!(at_the_cut.ends_with("x…"), "{at_the_cut}");
    }
}
