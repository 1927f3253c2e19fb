//! `$ORIGIN`, `$TTL`, `$INCLUDE` and `$GENERATE`.

use super::{GENERATED_RECORDS_MAX, Here, INCLUDE_DEPTH_MAX, INCLUDE_FILES_MAX, Line, Origin, Owner, Reader};
use crate::dns::wire::name::{Name, encode_name};
use crate::files::zone::generate::Template;
use crate::files::zone::lexer::{Fault, Lexer, Token, shown};
use crate::files::zone::targets::looks_whole;
use crate::files::zone::{head, typed};

impl Reader<'_> {
    pub(super) fn directive(
        &mut self,
        line: &Line<'_>,
        tokens: &[Token],
        here: &mut Here,
    ) -> Result<(), Fault> {
        let word = tokens[0].written(line.text);
        let most = match word.to_ascii_uppercase().as_str() {
            "$ORIGIN" => {
                let name = argument(line, tokens, "the name that completes relative names")?;
                here.origin = self.origin(line, name, &here.origin)?;
                here.is_behind_origin = true;
                2
            }
            "$TTL" => {
                let time = argument(line, tokens, "a time in seconds, or `1h30m`")?;
                let ttl_s = head::ttl_s(line.text, time);
                // A wrong TTL is reported here, not at each record that lacks one.
                self.default_ttl_s = Some(ttl_s.as_ref().map_or(0, |ttl_s| *ttl_s));
                ttl_s?;
                2
            }
            "$INCLUDE" => {
                let path = argument(line, tokens, "a path")?;
                let origin = match tokens.get(2) {
                    Some(&name) => self.origin(line, name, &here.origin)?,
                    None => here.origin.clone(),
                };
                no_more(line, tokens, 3)?;
                self.include_file(line, path, origin, here.owner.clone())?;
                3
            }
            "$GENERATE" => return self.generate(line, tokens, here),
            _ => {
                return Err(Fault::new(
                    tokens[0].span(),
                    format!("no directive is called `{}`", shown(word)),
                )
                .remedy("there are `$ORIGIN`, `$TTL`, `$INCLUDE` and `$GENERATE`"));
            }
        };
        no_more(line, tokens, most)
    }

    /// The origin that a directive names. A relative one is completed by the one before, as in BIND.
    fn origin(&mut self, line: &Line<'_>, token: Token, before: &Origin) -> Result<Origin, Fault> {
        let origin = origin_of(line, token, before)?;
        let written = token.written(line.text);
        // Three labels that end with a country are a whole name, too.
        let last = written
            .rsplit('.')
            .next()
            .filter(|last| last.len() == 2 && last.chars().all(char::is_alphabetic));
        let is_whole =
            looks_whole(written, &self.zone.origin) || last.is_some() && written.matches('.').count() > 1;
        let lacks_dot = is_whole && !written.ends_with('.') && before.name != Name::root();
        let undotted = lacks_dot.then(|| {
            let fault = Fault::new(token.span(), format!("`{}` is `{}` here", shown(written), origin.name));
            fault.remedy(format!("write a dot at its end: `{written}.`"))
        });
        self.note(line, typed::in_owner(line.text, token).or(undotted));
        Ok(origin)
    }

    fn include_file(
        &mut self,
        line: &Line<'_>,
        path: Token,
        origin: Origin,
        owner: Owner,
    ) -> Result<(), Fault> {
        let fault = |what: String| Fault::new(path.span(), what);
        let written = String::from_utf8(path.octets(line.text))
            .map_err(|_| fault("a path that is not UTF-8".to_string()))?;
        if written.contains(char::is_control) {
            return Err(fault("a path with control characters".to_string()));
        }
        self.files += 1;
        if self.files > INCLUDE_FILES_MAX {
            return Err(fault(format!("more than {INCLUDE_FILES_MAX} files are included")));
        }
        if self.open.len() > INCLUDE_DEPTH_MAX {
            return Err(fault(format!("`$INCLUDE` nests more than {INCLUDE_DEPTH_MAX} deep")));
        }
        let included = (self.include)(&written, &line.source.path)
            .map_err(|why| fault(format!("`{written}` cannot be included: {why}")))?;
        if self.open.contains(&included.path) {
            return Err(fault(format!("`{written}` includes itself, directly or through others")));
        }
        self.file(&included, origin, owner);
        Ok(())
    }

    fn generate(&mut self, line: &Line<'_>, tokens: &[Token], here: &Here) -> Result<(), Fault> {
        let template = Template::read(line.text, tokens)?;
        let span = tokens[0].start()..tokens.last().map_or(0, |token| token.span().end);
        let mut here = here.clone();
        let mut made_tokens = Vec::new();
        for index in template.indices() {
            self.generated += 1;
            if self.generated > GENERATED_RECORDS_MAX {
                return Err(Fault::new(
                    tokens[1].span(),
                    format!("`$GENERATE` makes more than {GENERATED_RECORDS_MAX} records in this zone"),
                ));
            }
            let text = template.expand(index).map_err(|what| Fault::new(span.clone(), what))?;
            let made = Line { text: &text, source: line.source, made_by: Some(span.clone()) };
            let mut lexer = Lexer::new(&text);
            let done = match lexer.next_entry(&mut made_tokens) {
                Some(Ok(_)) => self.entry(&made, &made_tokens, false, &mut here),
                Some(Err(fault)) => Err(fault),
                None => Ok(()),
            };
            if let Err(fault) = done {
                // Reports only the first mistake, since most of the generated records share it.
                self.tell(&made, fault);
                return Ok(());
            }
        }
        Ok(())
    }
}

fn origin_of(line: &Line<'_>, token: Token, before: &Origin) -> Result<Origin, Fault> {
    if token.is_quoted() {
        let what = format!("`{}` is no name: names are not quoted", shown(&line.text[token.span()]));
        return Err(Fault::new(token.span(), what));
    }
    let name = head::name(line.text, token, &before.name)?;
    let mut spelt = Vec::with_capacity(name.as_wire().len());
    encode_name(token.written(line.text).as_bytes(), Some(&before.spelt), &mut spelt)
        .expect("the same text was a name the line before");
    Ok(Origin { name, spelt: spelt.into() })
}

fn argument(line: &Line<'_>, tokens: &[Token], what: &str) -> Result<Token, Fault> {
    tokens.get(1).copied().ok_or_else(|| {
        let directive = tokens[0].written(line.text);
        Fault::new(tokens[0].span(), format!("`{directive}` ends where {what} ought to stand"))
    })
}

fn no_more(line: &Line<'_>, tokens: &[Token], most: usize) -> Result<(), Fault> {
    match tokens.get(most) {
        None => Ok(()),
        Some(token) => {
            let (word, directive) = (shown(&line.text[token.span()]), tokens[0].written(line.text));
            Err(Fault::new(token.span(), format!("`{word}` is more than `{directive}` takes")))
        }
    }
}
