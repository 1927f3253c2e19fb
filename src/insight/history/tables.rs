//! Words a [`Story`] for the people who meet after an outage.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::document::{ReportDocument, ReportRow, ReportSection};
use super::entry::{DeliveryOutcome, MoveKey};
use super::period::WallTime;
use super::story::{ClientMove, NodeFailure, Story};
use crate::insight::alert::message::moment;
use crate::insight::alert::notification::Event;
use crate::serving::impact::displaced::DisplacementReason;
use crate::serving::impact::text::format_percent;

/// The most rows of a table: nobody reads more in a meeting, and JSON has all.
const ROWS_MAX: usize = 200;
/// How many names a cell lists; it counts the others.
const NAMED_MAX: usize = 4;
/// Failures in a cluster share a row if they begin and end within this time, in ms.
const FAILURES_ALIKE_MS: u64 = 5000;
/// Moves of several services share a row if they begin and end within this time, in ms.
const MOVES_ALIKE_MS: u64 = 2000;

/// The document of a story. Its times are `offset_s` ahead of UTC.
pub fn document(story: &Story, offset_s: i64) -> ReportDocument {
    let teller = Teller { story, offset_s };
    let zone = match offset_s {
        0 => "UTC".to_owned(),
        _ => format!(
            "UTC{}{:02}:{:02}",
            if offset_s < 0 { '-' } else { '+' },
            offset_s.abs() / 3600,
            offset_s.abs() / 60 % 60
        ),
    };
    let moves = alike(&story.moves, MOVES_ALIKE_MS, |of| {
        let MoveKey { from, why, to, gets, idle, .. } = &of.key;
        ((from, why, to, gets, idle), of.since, of.until)
    });
    let mut sections = vec![teller.failures(), teller.moves(&moves), teller.needless(&moves)];
    sections.extend([
        teller.changes(),
        teller.alerts(),
        teller.notifications(),
        teller.events(),
        teller.gaps(),
    ]);
    ReportDocument {
        title: format!("Report of {} to {} {zone}", teller.dated(story.since), teller.time(story.until)),
        findings: findings(story),
        sections,
    }
}

/// The findings that stand first.
fn findings(story: &Story) -> Vec<String> {
    let mut all = Vec::new();
    let nodes = |is_it: fn(&NodeFailure) -> bool| {
        let failures = story.failures.iter().filter(|failure| is_it(failure));
        failures.map(|failure| (&failure.cluster, &failure.node)).collect::<BTreeSet<_>>().len()
    };
    let clusters: BTreeSet<_> = story.failures.iter().map(|failure| &failure.cluster).collect();
    all.push(match nodes(|_| true) {
        0 => "No node was down.".into(),
        count => format!("Down: {} in {}.", counted(count, "node"), counted(clusters.len(), "cluster")),
    });
    if let Some(slowest) =
        story.failures.iter().filter_map(|failure| failure.removal_s).max_by(f64::total_cmp)
    {
        let promise = match nodes(|failure| failure.late) {
            0 => "None left later than promised".into(),
            count => format!("LATER THAN PROMISED: {}", counted(count, "node")),
        };
        all.push(format!(
            "The slowest left the answers {slowest:.1} s after its first failed probe. {promise}."
        ));
    }
    let stayed = nodes(|failure| failure.stayed);
    all.extend(
        (stayed > 0).then(|| format!("{} stayed in the answers while down.", counted(stayed, "node"))),
    );
    let moved = |is_it: fn(&MoveKey) -> bool, what: &str| {
        let moves: Vec<&ClientMove> = story.moves.iter().filter(|of| is_it(&of.key)).collect();
        let from = named(moves.iter().map(|of| of.key.from.clone()).collect());
        (!moves.is_empty())
            .then(|| format!("Viewers of {from} {what}, for {} in all.", lasted(covered(&moves, story))))
    };
    all.extend(moved(|key| !matches!(&*key.gets, "answered" | "nodata"), "got DEAD NODES OR NO ANSWER"));
    all.extend(moved(|key| key.gets == "nodata", "could use only one address family"));
    all.extend(moved(|key| key.gets == "answered", "were sent to other clusters"));
    all.extend(moved(|key| key.idle.is_some(), "were far away although a nearer cluster worked"));
    all.extend(story.moves.is_empty().then(|| "No viewer was sent to another cluster.".into()));
    let count = |fate| story.notifications.iter().filter(|of| of.told.outcome == fate).count();
    let fired = story.alerts.iter().filter(|alert| alert.told.event == Event::Fired).count();
    let (delivered, failed) =
        (count(DeliveryOutcome::Delivered), story.notifications.len() - count(DeliveryOutcome::Delivered));
    let failed = if failed > 0 {
        format!(", {failed} FAILED at the first attempt or for good")
    } else {
        String::new()
    };
    all.push(format!(
        "{} fired; {} delivered{failed}.",
        counted(fired, "alert"),
        counted(delivered, "notification")
    ));
    let servers = named(story.servers.iter().cloned().collect());
    match story.gaps.len() {
        0 => all.push(format!("The history of {servers} has no gap.")),
        // This stands first, since all other findings hold only outside the gaps.
        count => all.insert(
            0,
            format!(
                "INCOMPLETE: this is the history of {servers}, with {} (see the last section).",
                counted(count, "gap")
            ),
        ),
    }
    all
}

/// For how many ms of the period any of these moves, sorted by their begin, went on.
fn covered(moves: &[&ClientMove], story: &Story) -> u64 {
    let (mut all, mut reached) = (0, story.since.0);
    for moved in moves {
        all += moved.until.0.saturating_sub(moved.since.0.max(reached));
        reached = reached.max(moved.until.0);
    }
    all
}

/// Groups items, sorted by their begin, that have the same key, and begin and end within `within_ms` of the group's first one.
fn alike<'s, T, Key: Ord>(
    items: &'s [T],
    within_ms: u64,
    of: impl Fn(&'s T) -> (Key, WallTime, WallTime),
) -> Vec<Vec<&'s T>> {
    let (mut groups, mut recent): (Vec<Vec<&T>>, BTreeMap<Key, Vec<usize>>) = Default::default();
    for item in items {
        let (key, since, until) = of(item);
        let recent = recent.entry(key).or_default();
        recent.retain(|at| of(groups[*at][0]).1.0.abs_diff(since.0) <= within_ms);
        match recent.iter().find(|at| of(groups[**at][0]).2.0.abs_diff(until.0) <= within_ms) {
            Some(at) => groups[*at].push(item),
            None => {
                recent.push(groups.len());
                groups.push(vec![item]);
            }
        }
    }
    groups
}

/// Makes the sections of a story.
struct Teller<'s> {
    story: &'s Story,
    offset_s: i64,
}

impl Teller<'_> {
    fn failures(&self) -> ReportSection {
        let groups = alike(&self.story.failures, FAILURES_ALIKE_MS, |of| {
            ((&of.cluster, of.stayed, of.ended), of.since, of.until)
        });
        let rows = groups.iter().map(|group| {
            let (first, all) = (group[0], || group.iter().copied());
            let until = all().map(|of| of.until).max().unwrap_or(first.until);
            let most = |of: fn(&NodeFailure) -> Option<f64>| all().filter_map(of).max_by(f64::total_cmp);
            let promise = all().filter_map(|of| of.promise_s).min_by(f64::total_cmp);
            let is_late = all().any(|of| of.late);
            let left = match (most(|of| of.removal_s), most(|of| of.unseen_s)) {
                _ if first.stayed => "NEVER".into(),
                (Some(removal), Some(unseen)) => format!("{removal:.1} s ({unseen:.1} s)"),
                (Some(removal), None) => format!("{removal:.1} s"),
                (None, _) if all().any(|of| of.out.is_some()) => "with the verdict".into(),
                (None, _) => "was in none".into(),
            };
            let notes: BTreeSet<&str> = all().flat_map(|of| &of.notes).map(String::as_str).collect();
            let cause = format!("{}: {}", named(all().map(|of| of.check.clone()).collect()), first.cause);
            let cells = vec![
                first.cluster.clone(),
                named(all().map(|of| of.node.clone()).collect()),
                [cause.as_str()].into_iter().chain(notes).collect::<Vec<_>>().join("; "),
                left,
                promise.map_or("-".into(), |promise| {
                    format!("{promise} s{}", if is_late { ": BROKEN" } else { "" })
                }),
                lasting(first.since, until, first.ended),
            ];
            self.row((first.since, until), cells, all().flat_map(|of| &of.servers), is_late || first.stayed)
        });
        let columns = ["cluster", "nodes", "cause", "left the answers after", "promise", "down for"];
        let mut section = self.section("What failed", &columns, rows.collect(), "No node was down.");
        let how = "The time to leave the answers counts from the first failed probe; in brackets, from the last good one.";
        section.remarks.extend((!groups.is_empty()).then(|| how.into()));
        section
    }

    fn moves(&self, groups: &[Vec<&ClientMove>]) -> ReportSection {
        let rows = groups
            .iter()
            .map(|group| self.moved(group, format!("{} {}", group[0].key.from, why(group[0].key.why))));
        let mut section = self.section(
            "Which viewers were moved",
            &MOVES,
            rows.collect(),
            "No viewer was sent to another cluster.",
        );
        let how = "Viewers are counted by address space, as a share of all clients of the service. They follow a new answer within its TTL.";
        section.remarks.extend((!groups.is_empty()).then(|| how.into()));
        section
    }

    fn needless(&self, groups: &[Vec<&ClientMove>]) -> ReportSection {
        let rows = groups.iter().filter_map(|group| {
            let idle = group[0].key.idle.as_ref()?;
            Some(self.moved(group, format!("{} worked, but {}", idle.cluster, why(idle.why))))
        });
        self.section(
            "What was far away without need",
            &MOVES,
            rows.collect(),
            "No viewer was sent past a cluster that could have served.",
        )
    }

    fn moved(&self, group: &[&ClientMove], why: String) -> ReportRow {
        let (first, all) = (group[0], || group.iter().copied());
        let largest = all().max_by(|a, b| a.share.total_cmp(&b.share)).unwrap_or(first);
        let until = all().map(|of| of.until).max().unwrap_or(first.until);
        let countries =
            all().chain([largest]).map(|of| &of.countries).rfind(|of| !of.is_empty()).into_iter().flatten();
        let countries: Vec<String> =
            countries.map(|(country, share)| format!("{country} {:.0} %", share * 100.0)).collect();
        let services = named(
            all().flat_map(|of| &of.key.services).map(|name| name.trim_end_matches('.').into()).collect(),
        );
        let types = named(all().map(|of| of.key.rtype.clone()).collect());
        let others = if all().any(|of| of.key.other_services > 0) { " and others" } else { "" };
        let to = match (&first.key.to, &*first.key.gets) {
            (Some(to), "answered") => to.clone(),
            (Some(to), _) => format!("DEAD NODES of {to}"),
            (None, "nodata") => "the other address family (NODATA)".into(),
            (None, _) => "NO ANSWER".into(),
        };
        let cells = vec![
            lasting(first.since, until, all().all(|of| of.ended)),
            first.key.from.clone(),
            to,
            format_percent(largest.share),
            countries.join(", "),
            largest.added_ms.map_or("-".into(), |ms| format!("{ms:+.0} ms")),
            why,
            format!("{services}{others} ({types})"),
        ];
        self.row((first.since, until), cells, all().flat_map(|of| &of.servers), first.key.gets != "answered")
    }

    fn changes(&self) -> ReportSection {
        let rows = self.story.changes.iter().map(|of| {
            let change = &of.told;
            let outcome =
                if change.done { change.outcome.clone() } else { format!("refused: {}", change.outcome) };
            let cells = vec![
                format!("{} from {}", change.who, change.from),
                change.what.clone(),
                change.asked.clone(),
                outcome,
            ];
            self.row((of.at, of.at), cells, &of.servers, false)
        });
        self.section(
            "Who did what",
            &["who", "what", "with", "outcome"],
            rows.collect(),
            "Nobody changed anything.",
        )
    }

    fn alerts(&self) -> ReportSection {
        let rows = self.story.alerts.iter().map(|of| {
            self.row((of.at, of.at), vec![of.told.alert.clone(), of.told.summary.clone()], &of.servers, false)
        });
        self.section("Which alerts fired", &["alert", "summary"], rows.collect(), "No alert fired or ended.")
    }

    fn notifications(&self) -> ReportSection {
        let rows = self.story.notifications.iter().map(|of| {
            let (told, why) = (&of.told, of.told.why.as_deref().unwrap_or_default());
            let outcome = match (told.outcome, told.about.event) {
                (DeliveryOutcome::Delivered, Event::Fired) => {
                    format!("delivered {} after it began", lasted(of.at.0.saturating_sub(told.began.0)))
                }
                (DeliveryOutcome::Delivered, _) => "delivered".into(),
                (DeliveryOutcome::Failed, _) => format!("FAILED, to be tried again: {why}"),
                (DeliveryOutcome::Refused, _) => format!("REFUSED: {why}"),
                (DeliveryOutcome::Dropped, _) => "DROPPED: too many waited".into(),
            };
            let cells = vec![told.receiver.clone(), outcome, told.about.summary.clone()];
            self.row((of.at, of.at), cells, &of.servers, told.outcome != DeliveryOutcome::Delivered)
        });
        self.section(
            "Who was told",
            &["receiver", "outcome", "summary"],
            rows.collect(),
            "No notification was sent.",
        )
    }

    fn events(&self) -> ReportSection {
        let rows = self.story.events.iter().map(|of| {
            self.row((of.at, of.at), vec![of.told.kind.clone(), of.told.what.clone()], &of.servers, false)
        });
        self.section("What else happened", &["kind", "event"], rows.collect(), "Nothing.")
    }

    fn gaps(&self) -> ReportSection {
        let rows = self.story.gaps.iter().map(|gap| {
            let cells = vec![lasted(gap.until.0 - gap.since.0), gap.why.clone()];
            self.row((gap.since, gap.until), cells, [&gap.server], true)
        });
        self.section("Gaps in the history", &["for", "why"], rows.collect(), "None.")
    }

    /// Whether the story names several servers, so that each row must say which tell it.
    fn is_of_several(&self) -> bool {
        let servers = &self.story.servers;
        servers.len() > 1 || self.story.gaps.iter().any(|gap| !servers.contains(&gap.server))
    }

    /// A row with its time before the cells, and its servers behind them.
    fn row<'n>(
        &self,
        (since, until): (WallTime, WallTime),
        mut cells: Vec<String>,
        servers: impl IntoIterator<Item = &'n String>,
        is_grave: bool,
    ) -> ReportRow {
        cells.insert(0, self.time(since));
        cells.extend(self.is_of_several().then(|| named(servers.into_iter().cloned().collect())));
        ReportRow { cells, span: Some((since.0.max(self.story.since.0), until.0)), is_grave }
    }

    /// A section with the first [`ROWS_MAX`] rows, grave ones before all others; `none` stands in the place of an empty table.
    fn section(
        &self,
        title: &str,
        columns: &[&'static str],
        mut rows: Vec<ReportRow>,
        none: &str,
    ) -> ReportSection {
        let (count, grave) = (rows.len(), rows.iter().filter(|row| row.is_grave).count());
        let mut room = [ROWS_MAX.saturating_sub(grave), ROWS_MAX];
        rows.retain(|row| {
            room[usize::from(row.is_grave)]
                .checked_sub(1)
                .map(|left| room[usize::from(row.is_grave)] = left)
                .is_some()
        });
        let remark = match count - rows.len() {
            0 => rows.is_empty().then(|| none.to_owned()),
            more => Some(format!(
                "{} left out: choose a shorter period, or --format json.",
                counted(more, "more row")
            )),
        };
        let servers = self.is_of_several().then_some("servers");
        let columns = ["time"].into_iter().chain(columns.iter().copied()).chain(servers).collect();
        ReportSection { title: title.into(), columns, rows, remarks: remark.into_iter().collect() }
    }

    /// `2027-01-10 03:00:07`
    fn dated(&self, at: WallTime) -> String {
        let shifted = moment(Duration::from_millis(at.0.saturating_add_signed(self.offset_s * 1000)));
        shifted.split('.').next().unwrap_or_default().replacen('T', " ", 1)
    }

    /// `03:00:07`, with the date unless that is the date of the whole period.
    fn time(&self, at: WallTime) -> String {
        let [own, since, until] = [at, self.story.since, self.story.until].map(|of| self.dated(of));
        match own.split_once(' ') {
            Some((date, time)) if since.starts_with(date) && until.starts_with(date) => time.into(),
            _ => own,
        }
    }
}

/// The columns of moves.
const MOVES: [&str; 8] = ["for", "from", "to", "viewers", "most of them in", "added", "why", "services"];

/// Why a cluster did not get its clients, in words that follow its name.
fn why(why: DisplacementReason) -> &'static str {
    match why {
        DisplacementReason::Down => "was down",
        DisplacementReason::Drill => "was down in a drill",
        DisplacementReason::Short => "had fewer nodes than it needs",
        DisplacementReason::Unprobed => "was not probed yet",
        DisplacementReason::Failing => "failed most probes",
        DisplacementReason::Override => "was drained or held down",
        DisplacementReason::HeldBack => "waited for an operator (manual failback)",
        DisplacementReason::SlowStart => "was in its slow start",
        DisplacementReason::Waiting => "waited for other clusters to return",
        DisplacementReason::Load => "shed load",
        DisplacementReason::Quality => "had a slow or lossy path",
    }
}

fn lasting(since: WallTime, until: WallTime, has_ended: bool) -> String {
    format!("{}{}", lasted(until.0.saturating_sub(since.0)), if has_ended { "" } else { " or more" })
}

/// A duration in ms for people: `2.5 s`, `3 min 20 s`, `26 h 5 min`.
fn lasted(ms: u64) -> String {
    match ms / 1000 {
        0..60 => format!("{:.1} s", ms as f64 / 1000.0),
        seconds @ 60..3600 => format!("{} min {} s", seconds / 60, seconds % 60),
        seconds => format!("{} h {} min", seconds / 3600, seconds / 60 % 60),
    }
}

fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// `a, b, c, d and 36 more`
fn named(names: BTreeSet<String>) -> String {
    let more = names.len().saturating_sub(NAMED_MAX);
    let first = names.into_iter().take(NAMED_MAX).collect::<Vec<_>>().join(", ");
    if more > 0 { format!("{first} and {more} more") } else { first }
}
