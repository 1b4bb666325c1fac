//! [`Periods`]: the times during which something took long. Shows whether slow answers coincide with stalls of the machine.

use std::ops::Range;
use std::time::{Duration, Instant};

/// Periods of time that do not overlap, earliest first.
#[derive(Clone, Default)]
pub(crate) struct Periods(Vec<Range<Instant>>);

impl Periods {
    /// Adds a period if it is longer than `limit`. It must not end before an earlier one.
    pub(crate) fn add_if_over(&mut self, limit: Duration, mut period: Range<Instant>) {
        if period.end - period.start > limit {
            while let Some(earlier) = self.0.pop_if(|earlier| earlier.end >= period.start) {
                period.start = period.start.min(earlier.start);
            }
            self.0.push(period);
        }
    }

    pub(crate) fn followed_by(self, later: Periods) -> Periods {
        Periods([self.0, later.0].concat())
    }

    /// The sum of all lengths.
    pub(crate) fn total(&self) -> Duration {
        self.0.iter().map(|period| period.end - period.start).sum()
    }

    /// The length of each period, and how much of it `others` cover.
    pub(crate) fn overlaps(&self, others: &Periods) -> impl Iterator<Item = (Duration, Duration)> {
        self.0.iter().map(|period| {
            let shared = others.0.iter().map(|other| other.end.min(period.end).saturating_duration_since(other.start.max(period.start)));
            (period.end - period.start, shared.sum())
        })
    }
}
