//! How close a single client's write comes to what the machine allows: one append with fdatasync, and one loopback round trip.
//!
//! Always: the floor is measured right before and right after that cell, and the lower figures count: a disk that others use meanwhile
//! flatters nobody.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;

use super::cells::{Cell, VALUE_BYTES};
use super::report::Report;
use crate::load::Protocol;
use crate::load::requests::Operation;
use crate::machine::Floor;
use crate::report::milliseconds;
use crate::servers::Via;

/// A single client's write should take this many times the floor at most.
const GOAL: f64 = 2.0;
/// How long each part is measured.
const PROBE_DURATION: Duration = Duration::from_millis(300);

/// Whether a cell is the one that is compared with the floor.
pub(super) fn concerns(cell: Cell) -> bool {
    let is_usual = cell.rate.is_none() && !cell.audit && cell.protocol == Protocol::Http && cell.value_bytes == VALUE_BYTES;
    is_usual && cell.operation == Operation::Write && cell.via == Via::Leader && cell.clients == 1
}

/// Measures it, and keeps the lower of this and what was known.
pub(super) fn measure(folder: &Path, known: Option<Floor>) -> Result<Option<Floor>> {
    let now = Floor::measure(folder, PROBE_DURATION)?;
    Ok(Some(known.map_or(now, |known| known.lower(now))))
}

/// A line for each server; nothing when no single client wrote through the leader.
pub(super) fn told(report: &Report) -> String {
    let (Some(floor), Some(row)) = (report.floor, report.rows.iter().find(|row| concerns(row.cell))) else { return String::new() };
    let (append, over) = (floor.append_sync + floor.round_trip, floor.overwrite_sync + floor.round_trip);
    let mut text = format!(
        "\nfloor      one append of 4 KiB with fdatasync + one loopback round trip: {} + {} = {} ms at the median (overwritten: {} ms)\n",
        milliseconds(floor.append_sync),
        milliseconds(floor.round_trip),
        milliseconds(append),
        milliseconds(over),
    );
    text.push_str(&format!(
        "           three threads that only pass bytes on and sync them: {} ms, {:.1} times the floor ({:.1} times overwritten)\n",
        milliseconds(floor.bare_replication),
        floor.bare_replication / append,
        floor.bare_replication / over,
    ));
    for (server, figures) in report.servers.iter().zip(&row.figures) {
        let Some(figures) = figures else { continue };
        let (p50, times) = (figures.latency_seconds.p50, figures.latency_seconds.p50 / append);
        let goal = if times <= GOAL { "within" } else { "beyond" };
        text.push_str(&format!(
            "           {:<9} a single client's write: {} ms, {times:.1} times the floor ({goal} {GOAL}; {:.1} times overwritten)\n",
            server.maker.name(),
            milliseconds(p50),
            p50 / over
        ));
    }
    text
}
