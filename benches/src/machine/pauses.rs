//! [`Pauses`]: how long the machine itself holds everything up, whatever the servers do.
//!
//! Always: without `/proc/stat`, or outside a virtual machine, no stolen time is found; without a virtio balloon, no free page report.

use std::io::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};

use crate::periods::Periods;

/// Time between two probes.
const INTERVAL: Duration = Duration::from_millis(20);
/// The unit of `/proc/stat` (`USER_HZ`, proc_stat(5)).
const TICK: Duration = Duration::from_millis(10);
/// Position of the steal time among the words of a processor's line.
const STEAL_COLUMN: usize = 8;

/// The longest pauses that a probe has seen.
#[derive(Clone, Default)]
pub(crate) struct Pauses {
    /// Of a small append with fdatasync. No write can be answered during such a wait.
    pub(crate) sync: Duration,
    /// The most time that the host took from one processor between two probes (steal time). A thread that runs there stands still meanwhile.
    pub(crate) steal: Duration,
    /// When either lasted longer than one [`TICK`]. The probe misses up to one [`INTERVAL`] at the start of each.
    pub(crate) stalls: Periods,
    /// The probes during which this virtual machine returned free memory to its host (Linux's free page reporting).
    pub(crate) page_reports: Periods,
}

impl Pauses {
    /// Probes the processors, and the disk of `folder`, for `duration`.
    pub(crate) fn watch(folder: &Path, duration: Duration) -> Result<Pauses> {
        let mut file = tempfile::tempfile_in(folder).with_context(|| format!("create a file in {}", folder.display()))?;
        let read_steal = || steal_ticks(&std::fs::read_to_string("/proc/stat").unwrap_or_default());
        let (end, mut longest, mut before) = (Instant::now() + duration, Pauses::default(), read_steal());
        let read_reports = || page_report_count(&std::fs::read_to_string("/proc/interrupts").unwrap_or_default());
        let mut reports_before = read_reports();
        while Instant::now() < end {
            let began = Instant::now();
            file.write_all(b"probe").and_then(|()| file.sync_data()).context("append to the probe")?;
            let sync = began.elapsed();
            std::thread::sleep(INTERVAL);
            let after = read_steal();
            let (steal, now) = (largest_increase(&before, &after), Instant::now());
            longest.stalls.add_if_over(TICK, began..began + sync);
            longest.stalls.add_if_over(TICK, now.checked_sub(steal).unwrap_or(began)..now);
            (longest.sync, longest.steal) = (longest.sync.max(sync), longest.steal.max(steal));
            let reports_after = read_reports();
            if reports_after > reports_before {
                longest.page_reports.add_if_over(Duration::ZERO, began..now);
            }
            (before, reports_before) = (after, reports_after);
        }
        Ok(longest)
    }

    /// This probe and a later one, as one.
    pub(crate) fn plus(self, other: Pauses) -> Pauses {
        Pauses {
            sync: self.sync.max(other.sync),
            steal: self.steal.max(other.steal),
            stalls: self.stalls.followed_by(other.stalls),
            page_reports: self.page_reports.followed_by(other.page_reports),
        }
    }
}

/// The steal time of each processor in the text of `/proc/stat`.
fn steal_ticks(stat: &str) -> Vec<u64> {
    // The first line is the sum of all processors.
    let processors = stat.lines().skip(1).take_while(|line| line.starts_with("cpu"));
    processors.filter_map(|line| line.split_whitespace().nth(STEAL_COLUMN)?.parse().ok()).collect()
}

/// The free page reports that the host has completed, by the text of `/proc/interrupts` (virtio 1.2, section 5.5).
fn page_report_count(interrupts: &str) -> u64 {
    let lines = interrupts.lines().filter(|line| line.ends_with("-reporting_vq"));
    lines.flat_map(|line| line.split_whitespace().skip(1).map_while(|word| word.parse::<u64>().ok())).sum()
}

fn largest_increase(before: &[u64], after: &[u64]) -> Duration {
    let ticks = before.iter().zip(after).map(|(before, after)| after.saturating_sub(*before)).max().unwrap_or_default();
    TICK * u32::try_from(ticks).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_reports_are_counted_on_all_processors() {
        let interrupts = "  CPU0 CPU1\n 31: 0 68 PCI-MSIX 3-edge virtio0-stats\n 32: 28 2 ITS-MSI 16388 Edge virtio0-reporting_vq\n";
        assert_eq!((page_report_count(interrupts), page_report_count("")), (30, 0));
    }

    #[test]
    fn stolen_time_is_that_of_one_processor_and_not_the_sum() {
        let before = steal_ticks("cpu  9 9 9 9 9 9 9 30 0 0\ncpu0 1 2 3 4 5 6 7 10 0 0\ncpu1 1 2 3 4 5 6 7 20 0 0\nintr 1 2 3 4 5 6 7 8\n");
        let after = steal_ticks("cpu  9 9 9 9 9 9 9 45 0 0\ncpu0 9 9 9 9 9 9 9 13 0 0\ncpu1 9 9 9 9 9 9 9 32 0 0\nintr 1 2 3 4 5 6 7 99\n");
        assert_eq!(before, [10, 20]);
        assert_eq!(largest_increase(&before, &after), Duration::from_millis(120));
        assert_eq!(largest_increase(&steal_ticks(""), &steal_ticks("")), Duration::ZERO);
    }
}
