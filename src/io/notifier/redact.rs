//! Redacts secrets from a receiver's output before it is logged. Web frameworks echo the request path in
//! their errors, and programs print their credentials.

use std::cmp::Reverse;

use super::proxy::encode_credentials;
use steerdns_core::observability::alert::condition::sanitize_line;
use steerdns_core::observability::alert::delivery::receiver::{
    ExecReceiverConfig, SecretString, WebhookEndpoint,
};

/// A secret of at least this length is redacted wherever it appears. A shorter one is redacted only as a
/// whole word.
const LONG_SECRET_BYTES: usize = 8;

/// The secret strings that must not appear in any message.
pub(super) struct SecretRedactor(Vec<String>);

impl SecretRedactor {
    /// Masks the endpoint's token, its proxy's credentials, and anything in `path` or the headers that looks
    /// like a secret, since operators may put one there.
    pub(super) fn for_request(endpoint: &WebhookEndpoint, path: &SecretString) -> SecretRedactor {
        let headers =
            endpoint.headers.iter().filter(|(name, _)| name != "content-type").map(|(_, value)| value);
        let pieces = headers.chain([path]).flat_map(|text| text.0.split(['/', '?', '&', '=', ' ']));
        let mut secrets: Vec<String> =
            pieces.filter(|piece| looks_like_secret(piece)).map(str::to_owned).collect();
        if let Some(SecretString(token)) = &endpoint.token {
            secrets.extend([token.clone(), form_urlencoded::byte_serialize(token.as_bytes()).collect()]);
        }
        if let Some(proxy) = &endpoint.proxy {
            secrets.extend(proxy.login.iter().map(|(_, password)| password.0.clone()));
            // An error page may percent-encode the padding.
            secrets.extend(encode_credentials(proxy).map(|encoded| encoded.trim_end_matches('=').to_owned()));
        }
        SecretRedactor::new(secrets)
    }

    /// Masks the program's `env_file` values, except short ones such as `1`, and arguments that look like
    /// secrets.
    pub(super) fn for_program(config: &ExecReceiverConfig) -> SecretRedactor {
        let values = config.environment.iter().map(|(_, value)| &*value.0).filter(|value| value.len() >= 4);
        let args = config.command.iter().skip(1).flat_map(|arg| arg.0.split(['/', '=', ' ', '"', '\'']));
        SecretRedactor::new(
            values.chain(args.filter(|arg| looks_like_secret(arg))).map(str::to_owned).collect(),
        )
    }

    /// The longest secret is matched first, because one may contain another.
    fn new(mut secrets: Vec<String>) -> SecretRedactor {
        // Longest first, because one secret may contain another.
        secrets.sort_by_key(|secret| Reverse(secret.len()));
        SecretRedactor(secrets)
    }

    /// Returns `text` as one short line with each secret replaced by `…`. Redacts before truncating, which
    /// could otherwise leave part of a secret.
    pub(super) fn redact(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for secret in &self.0 {
            let mut redacted = String::new();
            let mut copied_to = 0;
            for (start, _) in text.match_indices(secret.as_str()) {
                let end = start + secret.len();
                let is_in_word = text[..start].ends_with(char::is_alphanumeric)
                    || text[end..].starts_with(char::is_alphanumeric);
                if secret.len() >= LONG_SECRET_BYTES || !is_in_word {
                    redacted.extend([&text[copied_to..start], "…"]);
                    copied_to = end;
                }
            }
            text = redacted + &text[copied_to..];
        }
        sanitize_line(&text.split_whitespace().collect::<Vec<_>>().join(" "))
    }
}

/// Returns whether `token` could be a secret. Natural-language words are shorter and contain no digits.
fn looks_like_secret(token: &str) -> bool {
    token.len() >= 2 * LONG_SECRET_BYTES
        || token.len() >= LONG_SECRET_BYTES && token.contains(|character: char| character.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_redacted_from_an_error_that_echoes_the_request() {
        let headers = vec![("authorization".into(), SecretString("Basic QUN4OnRvaw==".into()))];
        let endpoint = WebhookEndpoint {
            token: Some(SecretString("1:tok".into())),
            headers,
            ..WebhookEndpoint::localhost()
        };
        let redactor = SecretRedactor::for_request(
            &endpoint,
            &SecretString("/services/a1b2c3d4e5?sign=qiQLkEQ8DJ%3D".into()),
        );
        let response = "Cannot POST /services/a1b2c3d4e5?sign=qiQLkEQ8DJ%3D\n  with 1:tok, 1%3Atok, QUN4OnRvaw==: 1:token";
        assert_eq!(redactor.redact(response), "Cannot POST /services/…?sign=… with …, …, …==: 1:token");
        let truncated = redactor.redact(&format!("{}a1b2c3d4e5", "x".repeat(295)));
        assert!(truncated.ends_with("x…"), "{truncated}");
    }
}
