//! Master files: text to records (RFC 1035 §5, RFC 2308 §4, RFC 3597 §5; `$GENERATE` as BIND 9 has it).
//!
//! ```text
//! Source -> lexer: entries of tokens -> directive, or owner, TTL, class, type -> rdata -> Record
//!                                       each entry -> typed: slips of typing and pasting
//!                                       all records -> integrity: what holds for the zone as a whole
//! ```

pub(super) mod findings;
pub(super) mod generate;
pub(super) mod head;
pub(super) mod integrity;
pub(super) mod lexer;
pub(super) mod loose_ends;
pub mod octets;
pub mod rdata;
pub mod respell;
pub(super) mod reverse;
pub(super) mod targets;
pub mod ttl;

mod directives;
mod exported;
pub(super) mod file;
mod outside;
mod owners;
mod typed;
mod windows;

use std::ops::Range;
use std::sync::Arc;

use self::findings::{Cause, Findings};
use self::head::Head;
use self::lexer::{Fault, Lexer, Token, shown};
use self::outside::{Outside, Stray};
use self::respell::Spelling;
use self::ttl::TTL_S_MAX;
use crate::dns::wire::name::Name;
use crate::dns::zone::record::{Record, rtype};
use crate::files::issue::{At, Issue, Severity, Source};
use crate::files::text::lines::unended;

pub use self::file::ZoneFile;
pub use self::loose_ends::loose_ends;

/// How deep `$INCLUDE` may nest; NSD has the same.
pub const INCLUDE_DEPTH_MAX: usize = 10;
/// How many files one zone may include: includes that include fan out.
pub const INCLUDE_FILES_MAX: usize = 1000;
/// How many records all `$GENERATE` of one zone may make: four networks of /16.
pub const GENERATED_RECORDS_MAX: usize = 1 << 18;

/// Reads a file that `$INCLUDE` names. Takes the path as written, and the path of the including file, to whose directory the first one is
/// relative. The error is a sentence.
pub type Include<'a> = &'a mut dyn FnMut(&str, &str) -> Result<Arc<Source>, String>;

/// What another server's master files have beyond the standard.
#[derive(Clone, Copy, Debug, Default)]
pub struct Dialect {
    /// Types that only that server knows, in upper case. Their entries become `Foreign`.
    pub types: &'static [&'static str],
    /// The TTL of records that have none, before any `$TTL`.
    pub default_ttl_s: Option<u32>,
    /// What [`respelled`](self::respell::respelled) writes as the standard has it.
    pub spelling: Spelling,
}

/// An entry of a type that only one server knows, such as gdnsd's `www 300/30 DYNA geoip!www`.
#[derive(Clone, Debug)]
pub struct Foreign {
    /// The owner of the entry.
    pub owner: Name,
    /// The TTL as it is written, since it may have a form of its own, such as `300/30`.
    pub ttl: Option<String>,
    /// The TTL of records at this place that have none.
    pub default_ttl_s: Option<u32>,
    /// The type of the entry, in upper case.
    pub word: &'static str,
    /// The fields behind the type: quotes gone, escapes resolved.
    pub fields: Vec<String>,
    /// Where the entry is written.
    pub at: At,
    /// The octets of all lines of the entry.
    pub lines: Range<usize>,
}

/// Reads the master file `source` of the zone `origin`, and all that it includes.
///
/// Every mistake becomes an issue. What is returned beside errors is what could be read.
pub fn read(source: &Arc<Source>, origin: &Name, include: Include<'_>, issues: &mut Vec<Issue>) -> ZoneFile {
    read_dialect(source, origin, Dialect::default(), include, issues).0
}

/// Like [`read`], but for a zone file of another server. Also returns the entries of types that only that server knows.
pub fn read_dialect(
    source: &Arc<Source>,
    origin: &Name,
    dialect: Dialect,
    include: Include<'_>,
    issues: &mut Vec<Issue>,
) -> (ZoneFile, Vec<Foreign>) {
    let mut reader = Reader {
        zone: ZoneFile { origin: origin.clone(), records: Vec::new(), at: Vec::new() },
        findings: Findings::new(issues),
        include,
        suffix: origin.to_string().trim_end_matches('.').to_owned(),
        open: Vec::new(),
        files: 0,
        generated: 0,
        default_ttl_s: dialect.default_ttl_s,
        last_ttl_s: None,
        types: dialect.types,
        foreign: Vec::new(),
        outside: Outside::default(),
        entry_end: 0,
    };
    reader.file(source, Origin { name: origin.clone(), spelt: origin.as_wire().into() }, Owner::Unwritten);
    let Reader { mut zone, mut findings, foreign, outside, .. } = reader;
    outside.tell(&zone, zone.records.is_empty() && foreign.is_empty(), &mut findings);
    integrity::check(&mut zone, source, &mut findings);
    findings.finish();
    (zone, foreign)
}

struct Reader<'a> {
    zone: ZoneFile,
    findings: Findings<'a>,
    include: Include<'a>,
    /// The zone's name without the dot at its end.
    suffix: String,
    /// The paths of the files being read, each included by the one before.
    open: Vec<Arc<str>>,
    files: usize,
    generated: usize,
    /// `$TTL` (RFC 2308 §4); before any, the dialect's default or the minimum of the SOA.
    default_ttl_s: Option<u32>,
    /// The last TTL written, for files without `$TTL` (RFC 1035 §5.1).
    last_ttl_s: Option<u32>,
    /// Types whose entries go to `foreign`.
    types: &'static [&'static str],
    foreign: Vec<Foreign>,
    outside: Outside,
    /// Where the lines of the entry being read end.
    entry_end: usize,
}

/// What an entry inherits from the lines before it.
#[derive(Clone)]
struct Here {
    origin: Origin,
    owner: Owner,
    /// Whether `$ORIGIN` stands directly before the entry.
    is_behind_origin: bool,
}

/// What completes relative names: as names compare, and as wire octets in the case in which it was written.
#[derive(Clone)]
struct Origin {
    name: Name,
    spelt: Box<[u8]>,
}

/// The owner of the last entry, which an entry without an owner of its own inherits.
#[derive(Clone)]
enum Owner {
    /// No entry has had an owner yet.
    Unwritten,
    /// The owner is no valid name, which is reported. Records that inherit it are left out without further issues.
    Refused,
    /// The owner lies outside the zone: its records are left out.
    Outside(Name),
    Name(Name),
}

/// The text of an entry and what it belongs to.
struct Line<'a> {
    text: &'a str,
    source: &'a Arc<Source>,
    /// The directive that made the text; `None` where it stands in the source itself.
    made_by: Option<Range<usize>>,
}

impl Line<'_> {
    fn at(&self, span: Range<usize>) -> At {
        At { source: self.source.clone(), span: self.made_by.clone().unwrap_or(span) }
    }

    /// The issue of a mistake in this text. Shows the text if `$GENERATE` made it.
    fn issue(&self, fault: Fault) -> Issue {
        let what = match &self.made_by {
            Some(_) => format!("`$GENERATE` makes `{}`: {}", shown(self.text), fault.what),
            None => fault.what,
        };
        let issue = Issue::error(self.at(fault.span), what);
        match fault.remedy {
            Some(remedy) => issue.remedy(remedy),
            None => issue,
        }
    }

    /// Like [`Line::issue`], for what does not keep the file from loading.
    fn remark(&self, severity: Severity, fault: Fault) -> Issue {
        Issue { severity, ..self.issue(fault) }
    }
}

impl Reader<'_> {
    /// Reads a file that begins with `origin`, and with `owner` as that of the entry before.
    fn file(&mut self, source: &Arc<Source>, origin: Origin, owner: Owner) {
        self.open.push(source.path.clone());
        let line = Line { text: &source.text, source, made_by: None };
        let mut here = Here { origin, owner, is_behind_origin: false };
        let (mut lexer, mut tokens) = (Lexer::new(&source.text), Vec::new());
        if source.text.starts_with('\u{feff}') {
            let mark =
                Fault::new(0..3, "the file begins with a byte order mark, which NSD, Knot and BIND refuse");
            self.findings.tell(line.issue(mark.remedy("save it as UTF-8 without BOM")));
            lexer = Lexer::behind(&source.text, 3);
        }
        while let Some(entry) = lexer.next_entry(&mut tokens) {
            self.entry_end = lexer.at();
            let done = entry.and_then(|indented| {
                let first = tokens[0];
                match first.written(line.text) {
                    word if !indented && first.is_word() && word.starts_with('$') => {
                        self.directive(&line, &tokens, &mut here)
                    }
                    _ => {
                        if let Some(stamp) = windows::unstamp(line.text, &mut tokens, usize::from(!indented))
                        {
                            self.findings.tell_once(Cause::Stamped, line.remark(Severity::Note, stamp));
                        }
                        self.entry(&line, &tokens, indented, &mut here)
                    }
                }
            });
            if let Err(fault) = done {
                self.tell(&line, typed::cause(line.text, &tokens, fault));
            }
        }
        if let Some(issue) = unended(source) {
            self.findings.tell(issue);
        }
        exported::notes(source).for_each(|issue| self.findings.tell(issue));
        self.open.pop();
    }

    fn tell(&mut self, line: &Line<'_>, fault: Fault) {
        match fault.cause {
            Some(cause) => self.findings.tell_once(cause, line.issue(fault)),
            None => self.findings.tell(line.issue(fault)),
        }
    }

    /// Notes a slip in an entry that is read all the same.
    fn note(&mut self, line: &Line<'_>, slip: Option<Fault>) {
        if let Some(slip) = slip {
            self.findings.tell(line.remark(Severity::Note, slip));
        }
    }

    /// `[owner] [ttl] [class] type rdata`, the TTL and the class in either order.
    fn entry(
        &mut self,
        line: &Line<'_>,
        tokens: &[Token],
        indented: bool,
        here: &mut Here,
    ) -> Result<(), Fault> {
        let is_behind_origin = std::mem::take(&mut here.is_behind_origin);
        if !indented {
            // A mistaken owner must not lend the next records the owner before it.
            here.owner = Owner::Refused;
            let name = head::name(line.text, tokens[0], &here.origin.name)?;
            here.owner =
                if name.is_within(&self.zone.origin) { Owner::Name(name) } else { Owner::Outside(name) };
        } else if is_behind_origin {
            self.inherited(line, tokens[0], here);
        }
        if let Some(foreign) = self.foreign(line, tokens, usize::from(!indented), &here.owner) {
            self.foreign.push(foreign);
            return Ok(());
        }
        let Head { ttl_s, rtype, at, fields } = match Head::read(line.text, tokens, usize::from(!indented)) {
            Ok(head) => head,
            Err(fault) => {
                let wins = windows::wins(line.text, tokens, usize::from(!indented)).ok_or(fault)?;
                self.findings.tell(line.remark(Severity::Warning, wins));
                return Ok(());
            }
        };
        let data = rdata::read(rtype, line.text, &tokens[fields..], at.clone(), &here.origin.spelt)
            .inspect_err(|_| self.minimum_is_unknown(rtype))?;
        let owner = match &here.owner {
            Owner::Name(name) | Owner::Outside(name) => name.clone(),
            Owner::Refused => return Ok(()),
            Owner::Unwritten => {
                let what = "no owner: the line begins with a blank, and no record stands before it";
                return Err(Fault::new(tokens[0].span(), what).remedy("`@` is the zone itself"));
            }
        };
        let ttl_s = match ttl_s.inspect(|&ttl_s| self.last_ttl_s = Some(ttl_s)) {
            Some(written) => written,
            None => self.missing_ttl_s(rtype, &data).ok_or_else(|| {
                self.last_ttl_s = Some(0); // reported once
                Fault::new(at.clone(), "the record has no TTL, and none is known for it")
                    .remedy("write `$TTL 1h` at the top of the file")
            })?,
        };
        if matches!(here.owner, Owner::Outside(_)) {
            if !indented {
                let is_rooted =
                    here.origin.name == Name::root() && !tokens[0].written(line.text).ends_with('.');
                self.outside.note(Stray { owner, rtype, at: line.at(tokens[0].span()), is_rooted });
            }
            return Ok(());
        }
        if let Some((what, remedy)) = rdata::doubt(rtype, &data, &self.zone.origin) {
            self.findings.tell(Issue::warning(line.at(at.clone()), what).remedy(remedy));
        }
        self.note(line, typed::in_data(rtype, line.text, &tokens[fields..]));
        if !indented {
            self.doubt_owner(line, tokens[0], &owner, rtype);
        }
        self.zone.records.push(Record { owner, rtype, ttl_secs: ttl_s, rdata: data });
        self.zone.at.push(line.at(tokens[0].start()..at.end));
        Ok(())
    }

    /// The entry, if its type is one of `types`.
    fn foreign(&self, line: &Line<'_>, tokens: &[Token], head: usize, owner: &Owner) -> Option<Foreign> {
        if self.types.is_empty() {
            return None;
        }
        let word = |token: &Token| token.written(line.text);
        let is_ttl = |token: &&Token| word(token).starts_with(|first: char| first.is_ascii_digit());
        let is_head = |token: &&Token| is_ttl(token) || word(token).eq_ignore_ascii_case("IN");
        let at = head + tokens.get(head..)?.iter().take_while(is_head).count();
        let found = self
            .types
            .iter()
            .find(|own| word(&tokens[at.min(tokens.len() - 1)]).eq_ignore_ascii_case(own))?;
        let (Owner::Name(owner), Some(fields)) = (owner, tokens.get(at + 1..)) else { return None };
        let text = |token: &Token| String::from_utf8_lossy(&token.octets(line.text)).into_owned();
        let start = tokens[0].start();
        let begin = line.text[..start].rfind('\n').map_or(0, |newline| newline + 1);
        Some(Foreign {
            owner: owner.clone(),
            ttl: tokens[head..at].iter().find(is_ttl).map(text),
            default_ttl_s: self.default_ttl_s.or(self.last_ttl_s),
            word: found,
            fields: fields.iter().map(text).collect(),
            at: line.at(start..tokens[tokens.len() - 1].span().end),
            lines: begin..self.entry_end.max(begin),
        })
    }

    /// Keeps a wrong SOA from being reported again at each record whose TTL it would have given.
    fn minimum_is_unknown(&mut self, of: u16) {
        if of == rtype::SOA {
            self.default_ttl_s.get_or_insert(0);
        }
    }

    /// The TTL of a record that gives none: `$TTL` (RFC 2308 §4); without it the last one written
    /// (RFC 1035 §5.1); before any, the minimum of the SOA, as BIND does.
    fn missing_ttl_s(&mut self, of: u16, rdata: &[u8]) -> Option<u32> {
        if let Some(known) = self.default_ttl_s.or(self.last_ttl_s) {
            return Some(known);
        }
        if of == rtype::SOA {
            let minimum = rdata.last_chunk().map(|minimum| u32::from_be_bytes(*minimum));
            self.default_ttl_s = minimum.filter(|&minimum| minimum <= TTL_S_MAX);
        }
        self.default_ttl_s
    }
}
