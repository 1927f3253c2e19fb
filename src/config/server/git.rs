//! Parses `[git]` in steerdns.toml: the repository that provides the zones.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::diagnostic::Diagnostic;
use crate::document::{ConfigValue, SpannedValue, TableReader, resolve_relative_path};
use crate::text::wording::format_value;

/// The name of the link to the active working copy, in the directory of working copies.
pub const CURRENT_LINK: &str = "current";
/// The default directory of the working copies, relative to the state directory.
const DEFAULT_DIRECTORY: &str = "git";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GitConfig {
    /// The repository: a URL, `user@host:path`, or a local path.
    pub repository: Arc<str>,
    pub branch: Arc<str>,
    /// How often new commits are fetched.
    pub interval: Duration,
    /// Whether commits must be signed by a trusted signer.
    pub require_signature: bool,
    /// The trusted signers, in the ALLOWED SIGNERS format of ssh-keygen; `None`: the GPG keyring of this
    /// user.
    pub allowed_signers: Option<PathBuf>,
    pub directory: PathBuf,
}

/// A relative repository path is resolved against `config_path`.
pub(super) fn parse_git(
    mut table: TableReader<'_>,
    config_path: &str,
    state_dir: &Path,
) -> SpannedValue<GitConfig> {
    let diagnostics = table.diagnostics();
    let span = table.span().clone();
    let repository =
        table.take_required("repository").and_then(|value| parse_repository(&value, config_path));
    let branch = table.take_string("branch");
    let interval = table.take_duration("interval");

    let is_signed_invalid = table.peek("signed").is_some_and(|value| !value.is_bool());
    let require_signature = table.take_bool("signed");
    let signers = table.take("allowed_signers");
    let allowed_signers = signers.as_ref().and_then(|value| value.parse_path());
    let directory = table.take("directory").and_then(|value| value.parse_path());
    table.finish();

    if let Some(value) = signers
        && !require_signature
        && !is_signed_invalid
    {
        let diagnostic =
            Diagnostic::error(value.key_span, "`allowed_signers` has no effect without `signed = true`");
        diagnostics.push(diagnostic.with_hint("set `signed = true`, or remove `allowed_signers`"));
    }
    if !is_valid_branch_name(branch.value) {
        let message =
            format!("`branch` must be a valid Git branch name, but is `{}`", format_value(branch.value));
        diagnostics
            .push(Diagnostic::error(branch.span, message).with_hint("for example, `branch = \"main\"`"));
    }

    SpannedValue {
        value: GitConfig {
            repository: repository.unwrap_or_default(),
            branch: branch.value.into(),
            interval,
            require_signature,
            allowed_signers: allowed_signers.map(|path| path.value),
            directory: directory
                .map_or_else(|| state_dir.join(DEFAULT_DIRECTORY), |directory| directory.value),
        },
        span,
    }
}

/// Parses a URL (`https://…`, `ssh://…`, `file://…`), an scp-style `user@host:path`, or a path relative to
/// steerdns.toml. Rejects URLs with credentials.
fn parse_repository(value: &ConfigValue<'_>, config_path: &str) -> Option<Arc<str>> {
    let text = value.parse_non_empty_string()?;
    if text.starts_with('-') {
        value.report(value.invalid_value_error("a URL or a path"));
        return None;
    }
    let Some((scheme, rest)) = text.split_once("://") else {
        // As in Git, a colon before the first slash ends a host name.
        let is_remote = text.split('/').next().is_some_and(|first| first.contains(':'));
        return Some(if is_remote {
            text.into()
        } else {
            resolve_relative_path(config_path, text).to_string_lossy().into()
        });
    };
    let authority = rest.split('/').next().unwrap_or_default();
    let has_credentials =
        authority.rsplit_once('@').is_some_and(|(user, _)| scheme != "ssh" && !user.is_empty());
    if has_credentials {
        let message = "`repository` contains a password or token, \
                       which would be visible in logs and process listings";
        let hint = "use an SSH key or a Git credential helper; see `git help credentials`";
        value.report(Diagnostic::error(value.span.clone(), message).with_hint(hint));
        return None;
    }
    Some(text.into())
}

/// Returns whether `text` is a valid branch name (git check-ref-format).
fn is_valid_branch_name(text: &str) -> bool {
    let is_forbidden = |c: char| c.is_whitespace() || "~^:?*[\\".contains(c);
    !(text.starts_with(['-', '/', '.'])
        || text.ends_with(['/', '.'])
        || text.ends_with(".lock")
        || ["..", "//", "@{", "/."].iter().any(|part| text.contains(part))
        || text.contains(is_forbidden))
}
