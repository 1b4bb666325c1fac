//! `conclave operator journal record`: what was done in a ceremony, in words, on a page that those who were there sign.
//!
//! Always: nothing is left out of the time that it is about; each journal's chain is checked, and its head stands on the page, so that the paper
//! proves later that the journal is as it was.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::{Value, json};
use storage::journal::Line;

use super::{Report, entry, places, read};
use crate::args::JournalRecord;
use crate::fault::Fault;
use crate::output::{self, Printer, printable, shown, wrapped};

/// Where what was done begins on its line, behind time and node.
const TIME_CHARS: usize = 10;
const COLUMNS: usize = 80;
/// Lines for people whom the journal does not name.
const FREE_LINES: usize = 3;

/// Writes the page.
pub(super) fn run(printer: &Printer, args: &JournalRecord) -> Result<(), Fault> {
    let (mut lines, mut reports) = (Vec::new(), Vec::new());
    for place in places(&args.places)? {
        let mut report = Report::default();
        read(&place, |file, read| {
            report.add(file, &read);
            lines.extend(read.lines);
        })?;
        reports.push(report);
    }
    // RFC 3339 in one form sorts as text.
    lines.sort_by(|a, b| a.time.cmp(&b.time));
    let since = since(&args.since, lines.last())?;
    lines.retain(|line| since.as_deref().is_none_or(|since| *line.time >= *since));
    let is_whole = reports.iter().all(|report| report.faults.is_empty());
    let whole = json!({
        "whole": is_whole,
        "entries": lines.iter().map(entry).collect::<Vec<Value>>(),
        "journals": reports.iter().map(Report::to_json).collect::<Vec<Value>>(),
    });
    let whole = crate::json::Value::from(whole);
    printer.answer(&whole.as_object().cloned().unwrap_or_default(), &whole, || page(&lines, &reports))?;
    if is_whole { Ok(()) } else { Err(super::broken()) }
}

/// The time from which on entries count: as it is given, or so long before the newest one.
fn since(text: &str, newest: Option<&Line>) -> Result<Option<String>, Fault> {
    let fault = || Fault::local(format!("-since={text} is neither a time nor a duration")).cure("write 2h, 90m or 2026-12-22T14:00:00Z");
    let form = |time: Timestamp| time.strftime("%Y-%m-%dT%H:%M:%S.000Z").to_string();
    if let Ok(time) = text.parse::<Timestamp>() {
        return Ok(Some(form(time)));
    }
    let before: Duration = client::parse_duration(text).map_err(|_| fault())?;
    let Some(newest) = newest.and_then(|line| line.time.parse::<Timestamp>().ok()) else { return Ok(None) };
    Ok(newest.checked_sub(before).ok().map(form))
}

fn page(lines: &[Line], reports: &[Report]) -> String {
    let columns = output::terminal_columns().unwrap_or(COLUMNS).clamp(40, COLUMNS);
    let mut text = String::new();
    let rule = "=".repeat(columns);
    let mut say = |line: &str| writeln!(text, "{line}").expect("writing to a String cannot fail");
    say(&rule);
    say("RECORD OF A CEREMONY");
    say(&rule);
    let cluster = reports.iter().find_map(|report| report.header.as_ref()?.cluster);
    say(&format!("\nCluster   {}", cluster.map_or_else(|| "_".repeat(30), |cluster| cluster.to_string())));
    say(&format!("Day       {}", lines.first().map_or("", |line| line.time.get(..10).unwrap_or_default())));
    say("Place     ______________________________");
    say("Reason    ______________________________\n");
    say("WHAT WAS DONE (UTC, by the nodes' clocks)");
    let width = lines.iter().map(|line| line.node.as_str().len()).max().unwrap_or(0);
    let indent = TIME_CHARS + width + 2;
    for line in lines {
        let head = format!("{:TIME_CHARS$}{:width$}  ", line.time.get(11..19).unwrap_or_default(), line.node.as_str());
        wrapped(&mut text, &printable(&in_words(line)), columns, &head, indent);
    }
    if lines.is_empty() {
        text.push_str("Nothing.\n");
    }
    text.push_str("\nTHE JOURNALS, up to the last entry above\n");
    for report in reports {
        let state = if report.faults.is_empty() { "whole" } else { "BROKEN" };
        let (first, last) = (report.first.as_ref().map_or(0, |first| first.0), report.last.as_ref().map_or(0, |last| last.0));
        let node = report.header.as_ref().map_or("?", |header| header.node.as_str());
        let head = report.head.map_or_else(String::new, |head| head.to_string());
        // In two halves of four groups, to be compared by eye.
        let groups: Vec<&str> = (0..head.len()).step_by(8).map(|at| &head[at..(at + 8).min(head.len())]).collect();
        writeln!(text, "{node}: {state}, entries {first} to {last}").expect("writing to a String cannot fail");
        for half in groups.chunks(4) {
            writeln!(text, "    {}", half.join(" ")).expect("writing to a String cannot fail");
        }
    }
    wrapped(
        &mut text,
        "Later, a line of the journal names this hash as `previous`. Then everything up to this ceremony is as it was: conclave operator journal verify.",
        columns,
        "",
        0,
    );
    text.push_str("\nWHO WAS THERE\n");
    let named: BTreeSet<&str> = lines.iter().filter_map(|line| line.text("holder")).collect();
    let name_chars = named.iter().map(|name| printable(name).chars().count()).max().unwrap_or(0).clamp(16, 28);
    let signature = "_".repeat(columns.saturating_sub(name_chars + 2 + 10));
    for name in named.iter().map(|name| printable(name)).chain((0..FREE_LINES).map(|_| "_".repeat(name_chars))) {
        writeln!(text, "\n{name:name_chars$}  signature {signature}").expect("writing to a String cannot fail");
    }
    text
}

/// What an entry says, as docs/operate/journal.md explains the acts.
fn in_words(line: &Line) -> String {
    let field = |name: &str| line.fields.get(name).map(|value| shown(&value.clone().into())).unwrap_or_default();
    let share = line.number("share").map(|number| format!("share {number}"));
    let who = match (line.text("holder"), &share) {
        (Some(name), Some(share)) => format!("{name} ({share})"),
        (Some(name), None) => name.to_owned(),
        (None, Some(share)) => format!("the holder of {share}"),
        (None, None) => "somebody".to_owned(),
    };
    let by = line.text("actor").map_or_else(String::new, |actor| format!(", by {actor}"));
    let attempt = match line.text("attempt") {
        Some("rekey") => "a rekey (new shares of a new key)",
        Some("rekey_verification") => "the return of the new shares",
        Some("generate_root") => "a new root token",
        Some("seal_change") => "a change of what opens the cluster",
        _ => "a ceremony",
    };
    let said = match &*line.act {
        "initialized" => format!("The keys were made: {} shares, of which {} open the cluster", field("shares"), field("threshold")),
        "share_accepted" => format!("Came, and is one of the cluster's: the share of {who}"),
        "share_refused" => format!("REFUSED: a share from {who}: {}", field("reason")),
        "share_verified" => format!("Checked, and right: the share of {who}"),
        "ceremony_reset" => "The shares that had come were thrown away".to_owned(),
        "opened" => match line.text("by") {
            Some("hand_over") => format!("Opened by {}, where enough shares came together", field("from")),
            Some("static_seal") => format!("Opened by the static key {}", field("seal")),
            Some(by) if by.ends_with("_seal") => format!("Opened by the seal {}", field("seal")),
            _ => "Opened: enough shares had come".to_owned(),
        },
        "sealed" => format!("Sealed ({}){by}", field("scope")),
        "attempt_started" => format!("Started: {attempt}{by}"),
        "attempt_cancelled" => format!("CANCELLED: {attempt}{by}"),
        "attempt_completed" => format!("Completed: {attempt}"),
        "keyring_rotated" => format!("A new key encrypts from now on: version {}", field("version")),
        "keys_given" => format!("Gave the newest keys to {}, which was open", field("to")),
        "keys_unwrapped" => format!("Got the newest keys from the seal {}", field("seal")),
        "reencrypted" => "Every record is under new keys".to_owned(),
        act => {
            let details: Vec<String> = line.fields.iter().map(|(name, value)| format!("{name}={}", shown(&value.clone().into()))).collect();
            format!("{} {}", act.replace('_', " "), details.join(" ")).trim().to_owned()
        }
    };
    let left_out = line.number("left_out").map_or_else(String::new, |count| format!(" ({count} more of these were left out before it)"));
    let outcome = if ["done", "refused"].contains(&&*line.outcome) { String::new() } else { format!(" Outcome: {}.", line.outcome) };
    format!("{said}.{left_out}{outcome}")
}

#[cfg(test)]
mod tests {
    use storage::journal::LineHash;
    use types::NodeId;

    use super::*;

    fn line(time: &str, act: &str, fields: Value) -> Line {
        Line {
            sequence: 1,
            time: format!("2026-12-22T{time}.000Z"),
            node: NodeId::parse("n1").unwrap(),
            act: act.into(),
            outcome: "done".into(),
            fields: fields.as_object().cloned().unwrap(),
            hash: LineHash([7; 32]),
        }
    }

    #[test]
    fn a_ceremony_is_told_in_words_with_a_line_for_each_holder() {
        let lines = [
            line("14:00:00", "initialized", json!({"shares": 3, "threshold": 2})),
            line("14:01:00", "share_accepted", json!({"holder": "Ada", "share": 1})),
            line("14:02:00", "share_refused", json!({"share": 2, "reason": "it was mistyped"})),
            line("14:03:00", "opened", json!({"by": "shares"})),
            line("14:04:00", "attempt_started", json!({"attempt": "generate_root", "actor": "ops"})),
            line("14:05:00", "of_a_newer_release", json!({"x": 1})),
        ];
        let report =
            Report { head: Some(LineHash([7; 32])), first: Some((1, String::new())), last: Some((6, String::new())), ..Report::default() };
        let page = page(&lines, &[report]);
        for says in [
            "14:00:00  n1  The keys were made: 3 shares, of which 2 open the cluster.",
            "14:01:00  n1  Came, and is one of the cluster's: the share of Ada (share 1).",
            "14:02:00  n1  REFUSED: a share from the holder of share 2: it was mistyped.",
            "14:04:00  n1  Started: a new root token, by ops.",
            "of a newer release x=1.",
            "whole, entries 1 to 6",
            "    07070707 07070707 07070707 07070707",
            "\nAda               signature ____",
        ] {
            assert!(page.contains(says), "{says}: {page}");
        }
        assert!(page.lines().all(|line| line.chars().count() <= COLUMNS), "{page}");
    }

    #[test]
    fn the_time_is_said_or_counted_back_from_the_newest_entry() {
        let newest = line("14:30:00", "sealed", json!({}));
        let at = |text: &str| since(text, Some(&newest)).unwrap().unwrap();
        assert_eq!((at("2h").as_str(), at("2026-12-22T13:00:00+01:00").as_str()), ("2026-12-22T12:30:00.000Z", "2026-12-22T12:00:00.000Z"));
        assert_eq!(since("2h", None).unwrap(), None);
        assert!(since("yesterday", Some(&newest)).is_err());
    }
}
