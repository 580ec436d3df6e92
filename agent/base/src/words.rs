//! Text as people read it: wrapped lines, ages, times, bytes, the error of a clock.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use pgaa_core::clock::{ClockReading, ClockVerdict};
use pgaa_core::time::Wall;
use textwrap::{Options, WordSplitter};

/// Text without control characters; ends of lines become blanks.
#[must_use]
pub fn sanitize_text(text: &str) -> String {
    let shown = |c: char| match c {
        '\n' | '\t' => ' ',
        // Overrides of the writing direction can make a command read as another one.
        '\u{202A}'..='\u{202E}' | '\u{2066}'..='\u{2069}' => '?',
        c if c.is_control() => '?',
        c => c,
    };
    text.chars().map(shown).collect()
}

/// Breaks text at blanks into lines of at most `room` characters; a longer word is broken too.
#[must_use]
pub fn wrap_text(text: &str, room: usize) -> Vec<String> {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    // A break at a hyphen would split names such as pgaa-agent.
    let options = Options::new(room).word_splitter(WordSplitter::NoHyphenation);
    let lines = textwrap::wrap(&text, options);
    lines.into_iter().map(String::from).collect()
}

/// Text without the byte order mark that editors on Windows put at the start of a file.
#[must_use]
pub fn strip_byte_order_mark(text: &str) -> &str {
    text.trim_start_matches('\u{feff}')
}

/// "now", "12 s", "5 min", "3 h", "2 d".
#[must_use]
pub fn format_age(ms: u64) -> String {
    let seconds = ms / 1000;
    match seconds {
        0 => "now".to_owned(),
        1..=119 => format!("{seconds} s"),
        120..=7_199 => format!("{} min", seconds / 60),
        7_200..=172_799 => format!("{} h", seconds / 3600),
        _ => format!("{} d", seconds / 86_400),
    }
}

/// The age of `then`, seen at `now`; a time that lies ahead is now.
#[must_use]
pub fn age_of(then: Wall, now: Wall) -> String {
    format_age(u64::try_from(now.0.saturating_sub(then.0)).unwrap_or(0))
}

/// "2026-11-21 00:38:09 UTC".
#[must_use]
pub fn format_time(at: Wall, zone: &TimeZone) -> String {
    match Timestamp::from_millisecond(at.0) {
        Ok(instant) => instant
            .to_zoned_datetime(zone.clone())
            .strftime("%Y-%m-%d %H:%M:%S %Z")
            .to_string(),
        Err(_) => format!("{} ms", at.0),
    }
}

/// "512 B", "1.5 GB", in powers of 1000.
#[must_use]
pub fn format_bytes(count: u64) -> String {
    let units = ["kB", "MB", "GB", "TB", "PB"];
    if count < 1000 {
        return format!("{count} B");
    }
    let mut value = count as f64;
    let mut unit = "B";
    for next in units {
        if value < 999.95 {
            break;
        }
        value /= 1000.0;
        unit = next;
    }
    format!("{value:.1} {unit}")
}

/// A lag in ms: "12 ms", "3.4 s", "5 min". A negative one comes from clocks that differ.
#[must_use]
pub fn format_lag(ms: i64) -> String {
    match ms {
        ..1_000 => format!("{ms} ms"),
        1_000..100_000 => format!("{:.1} s", ms as f64 / 1000.0),
        100_000.. => format_age(ms.unsigned_abs()),
    }
}

/// Microseconds as "0.2 ms" or "1.3 s".
#[must_use]
pub fn short_time(us: f64) -> String {
    if us.abs() < 999_950.0 {
        format!("{:.1} ms", us / 1e3)
    } else {
        format!("{:.1} s", us / 1e6)
    }
}

/// "+0.2 ms ± 6.2 ms", or the verdict where nothing was measured or the verdict is bad.
#[must_use]
pub fn format_clock(reading: &ClockReading) -> String {
    let word = match reading.verdict {
        ClockVerdict::Unknown => return "unknown".to_owned(),
        ClockVerdict::Synchronized => "",
        ClockVerdict::Drifting => "drifting ",
        ClockVerdict::Unsynchronized => return "no source".to_owned(),
    };
    match reading.error_us {
        Some(error) => format!("{word}{}", format_offset(reading.offset_us, error)),
        None => format!("{word}{}", format_signed_ms(reading.offset_us)),
    }
}

/// "+0.2 ms".
fn format_signed_ms(us: i64) -> String {
    let sign = if us < 0 { "" } else { "+" };
    format!("{sign}{}", short_time(us as f64))
}

/// "+0.2 ms ± 6.2 ms".
#[must_use]
pub fn format_offset(offset_us: i64, error_us: u64) -> String {
    format!(
        "{} ± {}",
        format_signed_ms(offset_us),
        short_time(error_us as f64)
    )
}

/// The verdict as a word.
#[must_use]
pub fn verdict_label(verdict: ClockVerdict) -> &'static str {
    match verdict {
        ClockVerdict::Unknown => "unknown",
        ClockVerdict::Synchronized => "synchronized",
        ClockVerdict::Drifting => "drifting",
        ClockVerdict::Unsynchronized => "without a source",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_read_well_at_their_edges() {
        assert_eq!(
            [
                format_age(999),
                format_age(1000),
                format_age(119_999),
                format_age(120_000)
            ],
            ["now", "1 s", "119 s", "2 min"]
        );
        assert_eq!(
            [format_age(7_199_000), format_age(7_200_000)],
            ["119 min", "2 h"]
        );
        assert_eq!(format_age(u64::MAX), "213503982334 d");
        assert_eq!(
            [format_bytes(999), format_bytes(1000), format_bytes(999_949)],
            ["999 B", "1.0 kB", "999.9 kB"]
        );
        assert_eq!(format_bytes(u64::MAX), "18446.7 PB");
        assert_eq!(
            [
                format_lag(-5),
                format_lag(999),
                format_lag(1_500),
                format_lag(200_000)
            ],
            ["-5 ms", "999 ms", "1.5 s", "3 min"]
        );
        assert_eq!(format_lag(i64::MIN), "-9223372036854775808 ms");
        assert_eq!(
            format_time(Wall(i64::MAX), &TimeZone::UTC),
            "9223372036854775807 ms"
        );
    }
}
