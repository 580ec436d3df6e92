//! The plots of the last hour.

use super::history::{BUCKETS, Bucket, History};
use maud::{Html, html};
use pgaa_base::words;
use std::fmt::Write;

/// The area of the curves. A bucket is one unit wide.
const LEFT: u64 = 56;
const TOP: f64 = 10.0;
const HEIGHT: f64 = 110.0;

/// Maps buckets and values to coordinates.
struct Axes {
    newest: u64,
    top: u64,
}

impl Axes {
    /// The scale ends at 2, 4 or 10 times a power of ten, so that its middle is round too.
    fn new(history: &History, value: impl Fn(&Bucket) -> Option<u64>, at_least: u64) -> Axes {
        let highest = history
            .buckets
            .iter()
            .filter_map(value)
            .max()
            .unwrap_or(0)
            .max(at_least);
        let mut ends = (0..18).flat_map(|power| [2, 4, 10].map(|step| step * 10_u64.pow(power)));
        Axes {
            newest: history.buckets.back().map_or(0, |bucket| bucket.number),
            top: ends.find(|end| *end >= highest).unwrap_or(highest),
        }
    }

    fn x(&self, bucket: &Bucket) -> u64 {
        LEFT + BUCKETS - (self.newest - bucket.number)
    }

    fn y(&self, value: u64) -> String {
        format!(
            "{:.1}",
            TOP + HEIGHT * (1.0 - value as f64 / self.top as f64)
        )
    }

    /// A line, which is interrupted where nothing was measured.
    fn line(&self, history: &History, value: impl Fn(&Bucket) -> Option<u64>) -> String {
        let (mut path, mut last) = (String::new(), None);
        for (bucket, value) in history
            .buckets
            .iter()
            .filter_map(|bucket| Some((bucket, value(bucket)?)))
        {
            let x = self.x(bucket);
            let _ = if last.replace(x + 1) == Some(x) {
                write!(path, "L{x} {}", self.y(value))
            } else {
                write!(path, "M{x} {}h0", self.y(value))
            };
        }
        path
    }

    fn frame(&self, title: &str, label: impl Fn(u64) -> String, curves: &Html) -> Html {
        html! {
            svg .plot viewBox="0 0 424 142" role="img" aria-label=(title) {
                @for value in [0, self.top / 2, self.top] {
                    path .grid d={ "M" (LEFT) " " (self.y(value)) "h" (BUCKETS) } {}
                    text x=(LEFT - 6) y=(self.y(value)) dy="4" text-anchor="end" { (label(value)) }
                }
                @for (buckets, anchor, text) in [(0, "start", "1 h ago"), (BUCKETS / 2, "middle", "30 min"), (BUCKETS, "end", "now")] {
                    text x=(LEFT + buckets) y="137" text-anchor=(anchor) { (text) }
                }
                (curves)
            }
        }
    }
}

pub(super) fn last_hour(history: &History) -> Html {
    let lag = Axes::new(history, |bucket| bucket.slowest_ms, 10);
    let lines = html! {
        path .median d=(lag.line(history, |bucket| bucket.median_ms)) {}
        path .slowest d=(lag.line(history, |bucket| bucket.slowest_ms)) {}
    };
    let conflicts = Axes::new(history, |bucket| Some(bucket.conflicts), 4);
    let bars = html! {
        @for bucket in history.buckets.iter().filter(|bucket| bucket.conflicts > 0) {
            path .bar d={ "M" (conflicts.x(bucket)) " " (conflicts.y(0)) "V" (conflicts.y(bucket.conflicts)) } {}
        }
    };
    let total: u64 = history.buckets.iter().map(|bucket| bucket.conflicts).sum();
    html! {
        section {
            h2 { "Lag " span .faint { "slowest edge: solid · median: dashed" } }
            (lag.frame("Lag in the last hour", |ms| words::format_lag(ms.cast_signed()), &lines))
            h2 { "Conflicts " span .faint { "in 10 s, on this node · " span #conflicts { (total) } " in all" } }
            (conflicts.frame("Conflicts in the last hour", |count| count.to_string(), &bars))
        }
    }
}
