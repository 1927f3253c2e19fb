//! Handles the `$ORIGIN`, `$TTL`, `$INCLUDE` and `$GENERATE` directives.

use super::{
    CurrentOrigin, CurrentOwner, EntryContext, GENERATED_RECORDS_MAX, INCLUDE_DEPTH_MAX, INCLUDE_FILES_MAX,
    SourceText, ZoneParser,
};
use crate::text::idn;
use crate::zonefile::generate::GenerateDirective;
use crate::zonefile::lexer::{ZoneLexer, ZoneSyntaxError, ZoneToken, truncate_token};
use crate::zonefile::lint_targets::looks_fully_qualified;
use crate::zonefile::{lint_typos, record_header};
use steerdns_core::dns::wire::name::{Name, encode_name};

impl ZoneParser<'_> {
    pub(super) fn parse_directive(
        &mut self,
        source_text: &SourceText<'_>,
        tokens: &[ZoneToken],
        context: &mut EntryContext,
    ) -> Result<(), ZoneSyntaxError> {
        let keyword = tokens[0].raw_text(source_text.text);
        let max_tokens = match keyword.to_ascii_uppercase().as_str() {
            "$ORIGIN" => {
                let name = require_argument(source_text, tokens, "a domain name")?;
                context.origin = self.parse_and_lint_origin(source_text, name, &context.origin)?;
                context.follows_origin = true;
                2
            }
            "$TTL" => {
                let time = require_argument(source_text, tokens, "a TTL, such as `3600` or `1h30m`")?;
                let ttl_secs = record_header::parse_ttl(source_text.text, time);
                // Report an invalid TTL here, not at each record without a TTL.
                self.default_ttl_secs = Some(ttl_secs.as_ref().map_or(0, |ttl_secs| *ttl_secs));
                ttl_secs?;
                2
            }
            "$INCLUDE" => {
                let path = require_argument(source_text, tokens, "a file path")?;
                let origin = match tokens.get(2) {
                    Some(&name) => self.parse_and_lint_origin(source_text, name, &context.origin)?,
                    None => context.origin.clone(),
                };
                reject_extra_tokens(source_text, tokens, 3)?;
                self.include_file(source_text, path, origin, context.owner.clone())?;
                3
            }
            "$GENERATE" => return self.expand_generate(source_text, tokens, context),
            _ => {
                return Err(ZoneSyntaxError::new(
                    tokens[0].range(),
                    format!("unknown directive `{}`", truncate_token(keyword)),
                )
                .with_hint("valid directives: `$ORIGIN`, `$TTL`, `$INCLUDE`, `$GENERATE`"));
            }
        };
        reject_extra_tokens(source_text, tokens, max_tokens)
    }

    /// Adds a note if the origin looks mistyped. A relative name gets `previous` appended, as in BIND.
    fn parse_and_lint_origin(
        &mut self,
        source_text: &SourceText<'_>,
        token: ZoneToken,
        previous: &CurrentOrigin,
    ) -> Result<CurrentOrigin, ZoneSyntaxError> {
        let origin = parse_origin(source_text, token, previous)?;
        let raw = token.raw_text(source_text.text);
        // Three or more labels that end with a country code also look fully qualified.
        let last =
            raw.rsplit('.').next().filter(|last| last.len() == 2 && last.chars().all(char::is_alphabetic));
        let looks_absolute =
            looks_fully_qualified(raw, &self.zone.origin) || last.is_some() && raw.matches('.').count() > 1;
        let lacks_dot = looks_absolute && !raw.ends_with('.') && previous.name != Name::root();
        let missing_dot = lacks_dot.then(|| {
            let error = ZoneSyntaxError::new(
                token.range(),
                format!("relative name `{}` expands to `{}`", truncate_token(raw), origin.name),
            );
            error.with_hint(format!("add a trailing dot: `{raw}.`"))
        });
        // An origin outside the zone is reported with its records.
        let is_unicode =
            !raw.is_ascii() && origin.name != self.zone.origin && origin.name.is_within(&self.zone.origin);
        let unicode = is_unicode.then(|| {
            let message = "the origin contains non-ASCII characters, which are served as raw UTF-8 bytes";
            ZoneSyntaxError::new(token.range(), message).with_hint(idn::ascii_form_hint(raw))
        });
        let typo = lint_typos::find_owner_typo(source_text.text, token);
        self.report_note(source_text, typo.or(missing_dot).or(unicode));
        Ok(origin)
    }

    /// Enforces the limits on depth and file count, and rejects cycles. An indented first record inherits
    /// `owner`.
    fn include_file(
        &mut self,
        source_text: &SourceText<'_>,
        path: ZoneToken,
        origin: CurrentOrigin,
        owner: CurrentOwner,
    ) -> Result<(), ZoneSyntaxError> {
        let path_error = |message: String| ZoneSyntaxError::new(path.range(), message);
        let raw = String::from_utf8(path.unescaped_bytes(source_text.text))
            .map_err(|_| path_error("`$INCLUDE` path is not valid UTF-8".to_string()))?;
        if raw.contains(char::is_control) {
            return Err(path_error("`$INCLUDE` path contains control characters".to_string()));
        }
        self.included_count += 1;
        if self.included_count > INCLUDE_FILES_MAX {
            return Err(path_error(format!("too many included files (maximum {INCLUDE_FILES_MAX})")));
        }
        if self.include_stack.len() > INCLUDE_DEPTH_MAX {
            return Err(path_error(format!(
                "`$INCLUDE` is nested more than {INCLUDE_DEPTH_MAX} levels deep"
            )));
        }
        let included = (self.include)(&raw, &source_text.source.path)
            .map_err(|reason| path_error(format!("cannot include `{raw}`: {reason}")))?;
        if self.include_stack.contains(&included.path) {
            return Err(path_error(format!("`{raw}` includes itself, directly or indirectly")));
        }
        self.parse_file(&included, origin, owner);
        Ok(())
    }

    fn expand_generate(
        &mut self,
        source_text: &SourceText<'_>,
        tokens: &[ZoneToken],
        context: &EntryContext,
    ) -> Result<(), ZoneSyntaxError> {
        let template = GenerateDirective::parse(source_text.text, tokens)?;
        let range = tokens[0].start()..tokens.last().map_or(0, |token| token.range().end);
        let mut context = context.clone();
        let mut generated_tokens = Vec::new();
        for index in template.indices() {
            self.generated_count += 1;
            if self.generated_count > GENERATED_RECORDS_MAX {
                return Err(ZoneSyntaxError::new(
                    tokens[1].range(),
                    format!("`$GENERATE` exceeds the limit of {GENERATED_RECORDS_MAX} records per zone"),
                ));
            }
            let text =
                template.expand(index).map_err(|message| ZoneSyntaxError::new(range.clone(), message))?;
            let generated =
                SourceText { text: &text, source: source_text.source, generated_by: Some(range.clone()) };
            let mut lexer = ZoneLexer::new(&text);
            let result = match lexer.next_entry(&mut generated_tokens) {
                Some(Ok(_)) => self.parse_record(&generated, &generated_tokens, false, &mut context),
                Some(Err(error)) => Err(error),
                None => Ok(()),
            };
            if let Err(error) = result {
                // Report only the first error, because most of the generated records share it.
                self.report_error(&generated, error);
                return Ok(());
            }
        }
        Ok(())
    }
}

/// A relative name gets `previous` appended.
fn parse_origin(
    source_text: &SourceText<'_>,
    token: ZoneToken,
    previous: &CurrentOrigin,
) -> Result<CurrentOrigin, ZoneSyntaxError> {
    if token.is_quoted() {
        let message = format!(
            "invalid name `{}`: names must not be quoted",
            truncate_token(&source_text.text[token.range()])
        );
        return Err(ZoneSyntaxError::new(token.range(), message));
    }
    let name = record_header::parse_name(source_text.text, token, &previous.name)?;
    let mut wire = Vec::with_capacity(name.as_wire().len());
    encode_name(token.raw_text(source_text.text).as_bytes(), Some(&previous.wire), &mut wire)
        .expect("encoding the origin should not fail because the name was already parsed");
    Ok(CurrentOrigin { name, wire: wire.into() })
}

/// Returns a directive's first argument. `description` names it in the error if it is missing.
fn require_argument(
    source_text: &SourceText<'_>,
    tokens: &[ZoneToken],
    description: &str,
) -> Result<ZoneToken, ZoneSyntaxError> {
    tokens.get(1).copied().ok_or_else(|| {
        let directive = tokens[0].raw_text(source_text.text);
        ZoneSyntaxError::new(tokens[0].range(), format!("`{directive}` requires {description}"))
    })
}

/// `max_tokens` includes the directive's keyword.
fn reject_extra_tokens(
    source_text: &SourceText<'_>,
    tokens: &[ZoneToken],
    max_tokens: usize,
) -> Result<(), ZoneSyntaxError> {
    match tokens.get(max_tokens) {
        None => Ok(()),
        Some(token) => {
            let extra = truncate_token(&source_text.text[token.range()]);
            let directive = tokens[0].raw_text(source_text.text);
            Err(ZoneSyntaxError::new(
                token.range(),
                format!("unexpected argument `{extra}` for `{directive}`"),
            ))
        }
    }
}
