//! Formats a change as text, and as Markdown for a pull request.

use std::fmt::Write as _;

use super::{Change, Changed, How, Moved, Moves, Places};
use crate::base::markdown::escape_sentence;
use crate::serving::impact::text::{NOTHING as NO_SHARE, heading, percent, share, three, way};

/// The most records, services, clusters and zones to list; the rest is only counted. JSON has all of them.
const LISTED_MAX: usize = 40;
/// Smaller shares are not shown, since they would read as 0 %.
const NOTHING: f64 = 0.005;

impl Change {
    /// One line: the effect on clients.
    pub fn summary(&self) -> String {
        let mut parts = Vec::new();
        if !self.gone.is_empty() {
            let are = if self.gone.len() == 1 { "is" } else { "are" };
            parts.push(format!("{} {are} ANSWERED NO MORE", named(&self.gone)));
        }
        let lost = self.moves.iter().filter(|of| of.unanswered.share > 0.0);
        if let Some(of) = lost.max_by(|a, b| a.unanswered.share.total_cmp(&b.unanswered.share)) {
            let share = percent(of.unanswered.share);
            parts.push(format!("{share} of the clients of {} are NOT ANSWERED", of.named()));
        }
        if let Some(of) = self.most_moved() {
            let queries = self.queries.map(|share| format!(" ({} of the queries)", percent(share)));
            let (share, queries) = (percent(self.moved), queries.unwrap_or_default());
            parts.push(format!("{share} of the clients of {}{queries} change the cluster", of.named()));
        }
        if parts.is_empty() {
            parts.push("nobody changes the cluster".into());
        }
        let mut words = parts.join("; ");
        let counts = [
            (self.records.len(), "record set changes", "record sets change"),
            (self.services.len(), "service changes", "services change"),
            (self.clusters.len(), "cluster or node changes", "clusters and nodes change"),
            (self.signing.len(), "zone is signed in another way", "zones are signed in another way"),
            (self.broken.len(), "promise BROKEN", "promises BROKEN"),
        ];
        for (count, one, many) in counts.into_iter().filter(|(count, ..)| *count > 0) {
            let _ = write!(words, "; {count} {}", if count == 1 { one } else { many });
        }
        words
    }

    /// The report for a terminal.
    pub fn text(&self) -> String {
        let mut out = format!("{}\n", self.summary());
        for of in &self.moves {
            let _ = writeln!(out, "\n{}", heading(&of.services, &of.types.join(" and "), &of.policy));
            if of.moved.share > 0.0 {
                let _ = writeln!(out, "  moves       {}", share(&of.moved));
            }
            if of.unanswered.share > 0.0 {
                let _ = writeln!(out, "  UNANSWERED  {}", share(&of.unanswered));
            }
            if let Some(because) = &of.because {
                let _ = writeln!(out, "  because     {because}");
            }
            let (listed, others) = listed(&of.moves);
            for of in listed {
                let _ = writeln!(
                    out,
                    "              {}",
                    way([&of.from, &of.to], of.gets, &of.part, of.added_ms)
                );
                let places = places(of);
                if !places.is_empty() {
                    let _ = writeln!(out, "                {places}");
                }
            }
            if others > 0 {
                let _ = writeln!(out, "              and {others} more, each less than 0.1 %");
            }
        }
        for (title, changed) in self.lists() {
            let _ = writeln!(out, "\n{title}");
            for of in changed.iter().take(LISTED_MAX) {
                let _ = writeln!(out, "  {}", line(of));
            }
            if changed.len() > LISTED_MAX {
                let _ = writeln!(out, "  and {} more", changed.len() - LISTED_MAX);
            }
        }
        if !self.broken.is_empty() {
            out.push_str("\nbroken promises\n");
            self.broken.iter().for_each(|broken| _ = writeln!(out, "  ! {broken}"));
        }
        out
    }

    /// The report for a pull request. Text of the files is escaped, or follows a `+` or `-` in a block of code, which it thus cannot close.
    pub fn markdown(&self) -> String {
        let mut out = format!("### {}\n", escape_sentence(&self.summary()));
        if !self.broken.is_empty() {
            out.push_str("\n**Broken promises**\n\n");
            self.broken.iter().for_each(|broken| _ = writeln!(out, "- {}", escape_sentence(broken)));
        }
        if !self.moves.is_empty() {
            let (title, rule) =
                if self.queries.is_some() { (" of the queries |", " ---: |") } else { ("", "") };
            let _ = writeln!(
                out,
                "\n| services | from | to | share |{title} added ms: median, p95, most | who |\n\
                 | --- | --- | --- | ---: |{rule} --- | --- |"
            );
        }
        for of in &self.moves {
            let heading = escape_sentence(&heading(&of.services, &of.types.join(" and "), &of.policy));
            let (listed, others) = listed(&of.moves);
            for of in listed {
                let [from, to] = [&of.from, &of.to].map(|key| key.as_deref().unwrap_or("nobody"));
                let gets = if of.gets == "answered" { String::new() } else { format!(" (**{}**)", of.gets) };
                let queries = of.part.queries.map(|queries| format!(" {} |", percent(queries)));
                let (queries, added) =
                    (queries.unwrap_or_default(), of.added_ms.map_or("-".into(), |ms| three(ms, "")));
                let (share, who) = (percent(of.part.share), escape_sentence(&places(of)));
                let _ =
                    writeln!(out, "| {heading} | {from} | {to}{gets} | {share} |{queries} {added} | {who} |");
            }
            if others > 0 {
                let none = if self.queries.is_some() { " |" } else { "" };
                let _ = writeln!(out, "| {heading} | and {others} more | | each <0.1 % |{none} | |");
            }
        }
        for (of, because) in self.moves.iter().filter_map(|of| Some((of, of.because.as_ref()?))) {
            let _ = writeln!(out, "\n{}", escape_sentence(&format!("{}: {because}", named(&of.services))));
        }
        for (title, changed) in self.lists() {
            let _ = writeln!(out, "\n<details><summary>{title}: {}</summary>\n\n```diff", changed.len());
            for of in changed.iter().take(LISTED_MAX) {
                of.was.iter().for_each(|was| _ = writeln!(out, "- {} {was}", of.what));
                of.is.iter().for_each(|is| _ = writeln!(out, "+ {} {is}", of.what));
            }
            if changed.len() > LISTED_MAX {
                let _ = writeln!(out, "  and {} more", changed.len() - LISTED_MAX);
            }
            out.push_str("```\n</details>\n");
        }
        out
    }

    fn lists(&self) -> impl Iterator<Item = (&'static str, &[Changed])> {
        let all = [
            ("records", &self.records),
            ("services", &self.services),
            ("clusters and nodes", &self.clusters),
            ("signing", &self.signing),
        ];
        all.into_iter().map(|(title, changed)| (title, &**changed)).filter(|(_, changed)| !changed.is_empty())
    }
}

/// Names in short: `play.live.example.com. and 2 more`.
pub(super) fn named(all: &[String]) -> String {
    match all {
        [] => String::new(),
        [only] => only.clone(),
        [first, others @ ..] => format!("{first} and {} more", others.len()),
    }
}

/// A sentence on clients who lose their answer.
pub(super) fn unanswered(of: &Moves) -> String {
    let (share, types) = (percent(of.unanswered.share), of.types.join(" and "));
    format!("{share} of the clients of {} {types} are not answered any more", of.named())
}

/// How many moves get a line where all are small.
const SMALL_LISTED: usize = 5;

/// The moves that get a line each, and the number of others: small moves (below 0.1 %) between working clusters. Where all
/// are that small, as when one carrier changes over, the largest get their lines.
fn listed(moves: &[Moved]) -> (Vec<&Moved>, usize) {
    let mut listed: Vec<&Moved> =
        moves.iter().filter(|of| of.gets != "answered" || of.part.share >= NO_SHARE).collect();
    if listed.is_empty() {
        listed.extend(moves.iter().take(SMALL_LISTED));
    }
    let others = moves.len() - listed.len();
    (listed, others)
}

/// The places of a move: `ID 62 %, MY 20 %; AS7713 58 %`.
fn places(of: &Moved) -> String {
    let list = |places: &[Places]| {
        let shown = places.iter().filter(|place| place.part >= NOTHING);
        shown
            .map(|place| format!("{} {:.0} %", place.name, place.part * 100.0))
            .collect::<Vec<_>>()
            .join(", ")
    };
    let lists = [list(&of.countries), list(&of.asns)];
    lists.into_iter().filter(|list| !list.is_empty()).collect::<Vec<_>>().join("; ")
}

/// A change in one line: `~ www.live.example.com. CNAME: 3600 play -> 3600 watch`.
fn line(of: &Changed) -> String {
    let [was, is] = [&of.was, &of.is].map(|said| said.join(", "));
    match (of.how, was.is_empty(), is.is_empty()) {
        (How::New, ..) => format!("+ {}: {is}", of.what),
        (How::Gone, ..) => format!("- {}: {was}", of.what),
        (How::Other, true, _) => format!("~ {}: {is}", of.what),
        (How::Other, _, true) => format!("~ {}: no more {was}", of.what),
        (How::Other, ..) => format!("~ {}: {was} -> {is}", of.what),
    }
}
