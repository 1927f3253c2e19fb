//! Formats a change report as text, or as Markdown for a pull request.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::{
    ChangeReport, ConfigMove, ObjectChange, ObjectChangeKind, OriginShare, ServiceMoves, SpreadChange,
};
use crate::authority::impact::report::ShareBreakdown;
use crate::authority::impact::text::{
    NO_CLUSTER, VISIBLE_SHARE_MIN, describe_outcome, format_heading, format_move, format_percent,
    format_percentiles, format_share, format_size_note,
};
use crate::base::markdown::escape_sentence;
use crate::base::text::format_and_others;

/// Maximum number of records, services, clusters and zones to list. The rest are only counted. The JSON
/// output has all of them.
const LISTED_MAX: usize = 40;
/// Maximum number of old values, and of new values, to list for one of them.
const LISTED_DETAILS_MAX: usize = 20;
/// Smaller shares are omitted because they would display as 0%.
const ORIGIN_SHARE_MIN: f64 = 0.005;
const SIZE_LEGEND: &str = "Shares of clients count IP addresses. By cluster size, the clients of each cluster count for \
                           its `capacity` in the old version, or else for its number of nodes.";

impl ChangeReport {
    /// Returns a one-line summary, without shares by cluster size.
    pub fn summary(&self) -> String {
        self.summarize(self.most_moved_group(), |_| None)
    }

    /// Like [`ChangeReport::summary`], but also shows shares by cluster size that differ much.
    fn headline(&self) -> String {
        let most_moved = self.find_most_moved(|moved| {
            moved.queries.unwrap_or(moved.share.max(moved.notable_size_share().unwrap_or(0.0)))
        });
        self.summarize(most_moved, ShareBreakdown::notable_size_share)
    }

    fn has_notable_size_share(&self) -> bool {
        self.moves.iter().any(|group| {
            let parts = group.moves.iter().map(|movement| &movement.part);
            parts.chain([&group.moved, &group.unanswered]).any(|part| part.notable_size_share().is_some())
        })
    }

    fn summarize(
        &self,
        most_moved: Option<&ServiceMoves>,
        size_share: fn(&ShareBreakdown) -> Option<f64>,
    ) -> String {
        let mut parts = Vec::new();
        if !self.gone.is_empty() {
            let are = if self.gone.len() == 1 { "is" } else { "are" };
            parts.push(format!("{} {are} NO LONGER SERVED", abbreviate_names(&self.gone, "name")));
        }

        let lost = self.moves.iter().filter(|group| group.unanswered.share > 0.0 && group.is_counted());
        if let Some(group) = lost.clone().max_by(|a, b| a.unanswered.share.total_cmp(&b.unanswered.share)) {
            let share = format_percent(group.unanswered.share);
            let note = size_share(&group.unanswered).map_or_default(format_size_note);
            // Services with different roles or policies are separate groups.
            let alike = lost.filter(|other| format_percent(other.unanswered.share) == share);
            let services: BTreeSet<String> = alike.flat_map(|group| group.services.clone()).collect();
            parts.push(format!(
                "{share} of the clients of {}{note} get NO USABLE ANSWER",
                abbreviate_names(&Vec::from_iter(services), "service")
            ));
        }

        if let Some(group) = most_moved {
            let share = format_percent(group.moved.share);
            let note = match group.moved.queries {
                Some(queries) => format!(" ({} of queries)", format_percent(queries)),
                None => size_share(&group.moved).map_or_default(format_size_note),
            };
            let (bound, verb) =
                if group.spread_answers.is_some() { ("up to ", "may move") } else { ("", "move") };
            parts.push(format!(
                "{bound}{share} of the clients of {}{note} {verb} to another cluster",
                group.format_names()
            ));
        }
        if parts.is_empty() {
            parts.push("no clients move to another cluster".into());
        }
        if let Some(group) = self.moves.iter().find(|group| group.is_backup && group.moved.share > 0.0) {
            parts.push(format!("the answers of the backup name {} change", group.format_names()));
        }
        if self.moves.iter().any(|group| group.is_noncritical) {
            parts.push("noncritical services are affected, but not counted".into());
        }

        let mut text = parts.join("; ");
        let counts = [
            (self.records.len(), "RRset changed", "RRsets changed"),
            (self.services.len(), "service changed", "services changed"),
            (self.clusters.len(), "cluster or node changed", "clusters or nodes changed"),
            (self.checks.len(), "health check changed", "health checks changed"),
            (self.routing.len(), "routing setting changed", "routing settings changed"),
            (self.zones.len(), "zone with changed settings", "zones with changed settings"),
            (self.settings.len(), "server setting changed", "server settings changed"),
            (self.signing.len(), "zone with DNSSEC changes", "zones with DNSSEC changes"),
            (self.broken.len(), "guarantee BROKEN", "guarantees BROKEN"),
        ];
        for (count, one, many) in counts.into_iter().filter(|(count, ..)| *count > 0) {
            let _ = write!(text, "; {count} {}", if count == 1 { one } else { many });
        }
        text
    }

    pub fn format_text(&self) -> String {
        let mut out = format!("{}\n", self.headline());
        for group in &self.moves {
            let _ = writeln!(
                out,
                "\n{}",
                format_heading(&group.services, &group.types.join(" and "), &group.policy)
            );
            if group.moved.share > 0.0 {
                let bound = if group.spread_answers.is_some() { "up to " } else { "" };
                let _ = writeln!(out, "  moved       {bound}{}", format_share(&group.moved));
            }
            if group.unanswered.share > 0.0 {
                let _ = writeln!(out, "  UNANSWERED  {}", format_share(&group.unanswered));
            }
            if let Some(because) = &group.because {
                let _ = writeln!(out, "  cause       {because}");
            }
            if let Some(spread) = group.spread_answers {
                let _ = writeln!(out, "  note        {}", describe_spread(spread));
            }

            let (listed, others) = select_listed_moves(&group.moves);
            for movement in listed {
                let _ = writeln!(
                    out,
                    "              {}",
                    format_move(
                        [&movement.from, &movement.to],
                        movement.gets,
                        &movement.part,
                        movement.added_ms
                    )
                );
                let origins = format_origins(movement);
                if !origins.is_empty() {
                    let _ = writeln!(out, "                {origins}");
                }
            }
            if others > 0 {
                let _ = writeln!(out, "              and {others} more, each below 0.1%");
            }
        }
        if self.has_notable_size_share() {
            let _ = writeln!(out, "\n{SIZE_LEGEND}");
        }

        for (title, changes) in self.change_sections() {
            let _ = writeln!(out, "\n{title}");
            for change in changes.iter().take(LISTED_MAX) {
                let _ = writeln!(out, "  {}", format_change_line(change));
            }
            if changes.len() > LISTED_MAX {
                let _ = writeln!(out, "  and {} more", changes.len() - LISTED_MAX);
            }
        }

        if !self.broken.is_empty() {
            out.push_str("\nbroken guarantees\n");
            self.broken.iter().for_each(|broken| _ = writeln!(out, "  ! {broken}"));
        }
        out
    }

    /// Text from the configuration is either escaped or follows a `+` or `-` in a code block, so it cannot
    /// close the block.
    pub fn format_markdown(&self) -> String {
        let mut out = format!("### {}\n", escape_sentence(&self.headline()));
        if !self.broken.is_empty() {
            out.push_str("\n**Broken guarantees**\n\n");
            self.broken.iter().for_each(|broken| _ = writeln!(out, "- {}", escape_sentence(broken)));
        }

        let shows_size = self.queries.is_none() && self.has_notable_size_share();
        let title = match self.queries {
            Some(_) => " Queries |",
            None if shows_size => " By cluster size |",
            None => "",
        };
        if !self.moves.is_empty() {
            let rule = if title.is_empty() { "" } else { " ---: |" };
            let _ = writeln!(
                out,
                "\n| Services | From | To | Clients by address |{title} Added RTT | Top countries and ASNs |\n\
                 | --- | --- | --- | ---: |{rule} --- | --- |"
            );
        }
        for group in &self.moves {
            let heading =
                escape_sentence(&format_heading(&group.services, &group.types.join(" and "), &group.policy));
            let (listed, others) = select_listed_moves(&group.moves);
            for movement in listed {
                let [from, to] =
                    [&movement.from, &movement.to].map(|key| key.as_deref().unwrap_or(NO_CLUSTER));
                let outcome = if movement.gets == "answered" {
                    String::new()
                } else {
                    format!(" (**{}**)", describe_outcome(movement.gets))
                };
                let weighted = if shows_size { movement.part.by_size } else { movement.part.queries };
                let weighted = match weighted {
                    _ if title.is_empty() => String::new(),
                    Some(share) => format!(" {} |", format_percent(share)),
                    None => " |".into(),
                };
                let added = movement.added_ms.map_or("-".into(), |ms| format_percentiles(ms, "ms"));
                let share = format_percent(movement.part.share);
                let origins = escape_sentence(&format_origins(movement));
                let _ = writeln!(
                    out,
                    "| {heading} | {from} | {to}{outcome} | {share} |{weighted} {added} | {origins} |"
                );
            }
            if others > 0 {
                let none = if title.is_empty() { "" } else { " |" };
                let _ = writeln!(out, "| {heading} | and {others} more | | <0.1% each |{none} | |");
            }
        }

        if shows_size {
            let _ = writeln!(out, "\n{SIZE_LEGEND}");
        }
        for group in &self.moves {
            for note in group.because.iter().cloned().chain(group.spread_answers.map(describe_spread)) {
                let _ = writeln!(out, "\n{}", escape_sentence(&format!("{}: {note}", group.format_names())));
            }
        }

        for (title, changes) in self.change_sections() {
            let _ = writeln!(out, "\n<details><summary>{title} ({})</summary>\n\n```diff", changes.len());
            for change in changes.iter().take(LISTED_MAX) {
                let [removed, added] = listed_details(change);
                removed.iter().for_each(|removed| _ = writeln!(out, "- {} {removed}", change.object));
                added.iter().for_each(|added| _ = writeln!(out, "+ {} {added}", change.object));
            }
            if changes.len() > LISTED_MAX {
                let _ = writeln!(out, "  and {} more", changes.len() - LISTED_MAX);
            }
            out.push_str("```\n</details>\n");
        }
        out
    }

    /// Returns the nonempty sections, each with its title.
    pub(super) fn change_sections(&self) -> impl Iterator<Item = (&'static str, &[ObjectChange])> {
        let all = [
            ("server settings", &self.settings),
            ("records", &self.records),
            ("services", &self.services),
            ("clusters and nodes", &self.clusters),
            ("health checks", &self.checks),
            ("policies and load balancing", &self.routing),
            ("zones", &self.zones),
            ("DNSSEC", &self.signing),
        ];
        all.into_iter().map(|(title, changes)| (title, &**changes)).filter(|(_, changes)| !changes.is_empty())
    }
}

/// Formats names briefly: `play.live.example.com. and 2 other services`. `noun` is singular.
pub(super) fn abbreviate_names(names: &[String], noun: &str) -> String {
    names.first().map(|first| format_and_others(first, names.len() - 1, noun)).unwrap_or_default()
}

pub(super) fn format_unanswered(group: &ServiceMoves) -> String {
    let share = format_percent(group.unanswered.share);
    let types = group.types.join(" and ");
    format!(
        "{share} of the clients of {} no longer get a usable answer to {types} queries",
        group.format_names()
    )
}

/// Explains why a change of `spread_answers` moves clients although their nearest cluster may be unchanged.
fn describe_spread(SpreadChange { before, after }: SpreadChange) -> String {
    let value =
        if before == after { format!("is {after}") } else { format!("changes from {before} to {after}") };
    format!(
        "`spread_answers` {value}; resolvers shuffle records, so a client may connect to any cluster \
     in the DNS answer"
    )
}

/// Number of moves to list if all of them are small.
const SMALL_LISTED: usize = 5;

/// Selects the moves that get their own line, and counts the rest: those of less than 0.1% between working
/// clusters. If all moves are that small, as when a single carrier moves, the largest few are listed.
fn select_listed_moves(moves: &[ConfigMove]) -> (Vec<&ConfigMove>, usize) {
    let mut listed: Vec<&ConfigMove> = moves
        .iter()
        .filter(|movement| {
            let part = &movement.part;
            movement.gets != "answered"
                || part.share >= VISIBLE_SHARE_MIN
                || part.notable_size_share().is_some()
        })
        .collect();
    if listed.is_empty() {
        listed.extend(moves.iter().take(SMALL_LISTED));
    }
    let others = moves.len() - listed.len();
    (listed, others)
}

/// Formats text such as `ID 62%, MY 20%; AS7713 58%`.
fn format_origins(movement: &ConfigMove) -> String {
    let list = |origins: &[OriginShare]| {
        let visible = origins.iter().filter(|origin| origin.part >= ORIGIN_SHARE_MIN);
        visible
            .map(|origin| format!("{} {:.0}%", origin.name, origin.part * 100.0))
            .collect::<Vec<_>>()
            .join(", ")
    };
    let lists = [list(&movement.countries), list(&movement.asns)];
    lists.into_iter().filter(|list| !list.is_empty()).collect::<Vec<_>>().join("; ")
}

/// Returns the removed and the added details to show.
fn listed_details(change: &ObjectChange) -> [Vec<String>; 2] {
    let sides = [(&change.removed, ObjectChangeKind::Removed), (&change.added, ObjectChangeKind::Added)];
    sides.map(|(details, kind)| {
        let mut listed: Vec<String> = details.iter().take(LISTED_DETAILS_MAX).cloned().collect();
        if details.len() > LISTED_DETAILS_MAX {
            listed.push(format!("and {} more", details.len() - LISTED_DETAILS_MAX));
        }
        if details.is_empty() && change.kind == kind {
            listed.push("default settings".into());
        }
        listed
    })
}

/// Formats a line such as `~ www.live.example.com. CNAME: 3600 play -> 3600 watch`.
fn format_change_line(change: &ObjectChange) -> String {
    let [removed, added] = listed_details(change).map(|details| details.join(", "));
    match (change.kind, removed.is_empty(), added.is_empty()) {
        (ObjectChangeKind::Added, ..) => format!("+ {}: {added}", change.object),
        (ObjectChangeKind::Removed, ..) => format!("- {}: {removed}", change.object),
        (ObjectChangeKind::Modified, true, _) => format!("~ {}: {added}", change.object),
        (ObjectChangeKind::Modified, _, true) => format!("~ {}: removed {removed}", change.object),
        (ObjectChangeKind::Modified, ..) => format!("~ {}: {removed} -> {added}", change.object),
    }
}
