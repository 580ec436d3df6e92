//! Lengths of time as people type them.

use std::time::Duration;

/// Reads "500ms", "60s", "5m", "2h", "7d"; a bare number is seconds.
pub fn read_duration(text: &str) -> Result<Duration, String> {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = text.get(digits.len()..).unwrap_or_default();
    let factor_ms: u64 = match unit {
        "ms" => 1,
        "" | "s" => 1_000,
        "m" | "min" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => {
            return Err(format!(
                "{unit:?} is not a unit of time; use ms, s, m, h or d"
            ));
        }
    };
    let count: u64 = digits
        .trim()
        .parse()
        .map_err(|_| format!("{text:?} is not a duration; write 500ms, 60s, 5m, 2h or 7d"))?;
    let ms = count
        .checked_mul(factor_ms)
        .ok_or_else(|| format!("{text:?} is too long"))?;
    Ok(Duration::from_millis(ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_or_refused() {
        let read = |text| read_duration(text).map(|duration| duration.as_millis());
        assert_eq!(read("500ms"), Ok(500));
        assert_eq!(read("60"), Ok(60_000));
        assert_eq!(read("5m"), Ok(300_000));
        assert_eq!(read("7d"), Ok(604_800_000));
        for bad in [
            "",
            "s",
            "1x",
            "-1s",
            "1.5s",
            "99999999999999999999s",
            "9999999999999999d",
        ] {
            assert!(read(bad).is_err(), "{bad:?} was taken");
        }
    }
}
