//! Owners that are valid names, and probably not the ones that were meant.

use super::findings::Cause;
use super::lexer::{Fault, Token, shown};
use super::{Here, Line, Owner, Reader, reverse, typed};
use crate::dns::wire::name::Name;
use crate::dns::zone::record::rtype;
use crate::files::issue::{Issue, Severity};
use crate::files::text::idn;

impl Reader<'_> {
    /// Reports what is odd about the owner that a record of type `of` begins with.
    pub(super) fn doubt_owner(&mut self, line: &Line<'_>, token: Token, owner: &Name, of: u16) {
        let written = token.written(line.text);
        let slip = typed::in_owner(line.text, token);
        if !written.is_ascii() {
            let what = "an owner with letters beyond ASCII, taken as UTF-8 octets";
            let fault = slip.unwrap_or_else(|| Fault::new(token.span(), what).remedy(idn::remedy(written)));
            self.findings.tell(line.remark(Severity::Warning, fault));
        } else {
            self.note(line, slip);
        }
        // For an SOA this is an error, which `integrity` reports.
        if of != rtype::SOA && lacks_dot(written, owner, &self.suffix) {
            let written = shown(written);
            let issue = Issue::warning(line.at(token.span()), format!("`{written}` is `{owner}` here"));
            let remedy = format!("write a dot at its end: `{written}.`");
            self.findings.tell_once(Cause::NoDot, issue.remedy(remedy));
        } else if of == rtype::PTR {
            let unasked = reverse::unasked(written, owner, &self.zone.origin);
            self.note(line, unasked.map(|(what, remedy)| Fault::new(token.span(), what).remedy(remedy)));
        }
    }

    /// Warns of an entry without an owner of its own that stands directly behind `$ORIGIN`: it belongs to the owner before that.
    pub(super) fn inherited(&mut self, line: &Line<'_>, first: Token, here: &Here) {
        let Owner::Name(owner) = &here.owner else { return };
        let origin = &here.origin.name;
        if owner != origin {
            let what =
                format!("this record belongs to `{owner}`, not to `{origin}`: the line begins with a blank");
            let issue = Issue::warning(line.at(first.span()), what);
            self.findings.tell(issue.remedy("write its owner; `@` is the name that `$ORIGIN` gives"));
        }
    }
}

/// Whether an owner was written with the zone's name, `suffix`, and without a dot behind it, so that the name stands in it twice.
fn lacks_dot(written: &str, owner: &Name, suffix: &str) -> bool {
    let end = written.len().checked_sub(suffix.len()).map(|at| &written.as_bytes()[at..]);
    let is_whole = || Name::parse(written, Some(&Name::root())).as_ref() == Ok(owner);
    suffix.contains('.') && end.is_some_and(|end| end.eq_ignore_ascii_case(suffix.as_bytes())) && !is_whole()
}
