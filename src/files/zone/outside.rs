//! Records whose owner lies outside the zone: left out, as BIND and Knot do.

use crate::dns::wire::name::Name;
use crate::dns::zone::record::rtype;
use crate::files::issue::{At, Issue};
use crate::files::read::disk::stem_of;
use crate::files::zone::file::ZoneFile;
use crate::files::zone::findings::Findings;

/// The records of one master file that lie outside its zone.
#[derive(Default)]
pub(super) struct Outside(Vec<Stray>);

/// A record outside the zone.
pub(super) struct Stray {
    pub(super) owner: Name,
    pub(super) rtype: u16,
    /// Where the owner is written.
    pub(super) at: At,
    /// Whether the owner is `@` or another relative name, which an `$ORIGIN .` completes.
    pub(super) is_rooted: bool,
}

impl Outside {
    /// Notes a record.
    pub(super) fn note(&mut self, stray: Stray) {
        self.0.push(stray);
    }

    /// Warns of each record; the zone's only SOA among them is an error. If no record lies within the zone (`is_empty`) and there are no
    /// other errors, a single error reports instead that the file is another zone's.
    pub(super) fn tell(self, zone: &ZoneFile, is_empty: bool, findings: &mut Findings<'_>) {
        let origin = &zone.origin;
        let is_foreign = is_empty && !findings.has_errors() && !self.0.iter().any(|stray| stray.is_rooted);
        let Some(first) = self.0.first().filter(|_| is_foreign) else {
            let lacks_soa = !zone.records.iter().any(|record| record.rtype == rtype::SOA);
            self.0.into_iter().for_each(|stray| findings.tell(stray.left_out(origin, lacks_soa)));
            return;
        };
        let what = format!("no record of this file lies within `{origin}`, the zone that its name says");
        let remedy = match self.0.iter().find(|stray| stray.rtype == rtype::SOA) {
            Some(apex) => format!("call it `{}.zone`", stem_of(&apex.owner)),
            None => "a master file is called after its zone".into(),
        };
        findings.tell(Issue::error(first.at.clone(), what).remedy(remedy));
    }
}

impl Stray {
    fn left_out(self, origin: &Name, lacks_soa: bool) -> Issue {
        let Stray { owner, rtype, at, is_rooted } = self;
        let is_root = owner == Name::root();
        let (what, remedy) = match (is_rooted, owner.label_count()) {
            (true, 0) => ("`@` is the root here, because of `$ORIGIN .`".into(), format!("write `{origin}`")),
            (true, _) => (
                format!("`{}` is `{owner}` here, because of `$ORIGIN .`", stem_of(&owner)),
                format!("write `$ORIGIN {origin}` above it, or delete it if it belongs to another zone"),
            ),
            (false, labels) => (
                format!("`{owner}` lies outside the zone `{origin}`"),
                match labels {
                    _ if rtype == rtype::SOA && lacks_soa || is_root => {
                        "write `@`, which is the zone itself".into()
                    }
                    // `www.` is most often `www` with a dot too many.
                    1 => format!("write `{}`: a dot ends a whole name", stem_of(&owner)),
                    _ => "delete it: its own zone answers for it".into(),
                },
            ),
        };
        match rtype == rtype::SOA && lacks_soa {
            true => Issue::error(at, format!("{what}, so the zone has no SOA")).remedy(remedy),
            false => Issue::warning(at, format!("{what}, and is left out")).remedy(remedy),
        }
    }
}
