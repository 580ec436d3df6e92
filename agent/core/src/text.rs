//! Grammar for the messages that users read.

/// A number with the words that agree with it: `counted(1, "row differs", "rows differ")`.
#[must_use]
pub fn count_noun<N>(count: N, singular: &str, plural: &str) -> String
where
    N: std::fmt::Display + PartialEq + From<u8>,
{
    let words = if count == N::from(1) {
        singular
    } else {
        plural
    };
    format!("{count} {words}")
}

/// "public.a, public.b and 12 more", of so many in all; nothing where they have no names.
#[must_use]
pub fn abbreviate_names(names: &[String], count: u64, shown_max: usize) -> String {
    let shown: Vec<&str> = names.iter().take(shown_max).map(String::as_str).collect();
    let more = count.saturating_sub(u64::try_from(shown.len()).unwrap_or(u64::MAX));
    match (shown.is_empty(), more) {
        (true, _) => String::new(),
        (false, 0) => shown.join(", "),
        (false, more) => format!("{} and {more} more", shown.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::count_noun;

    #[test]
    fn only_one_is_singular() {
        let rows = [0, 1, 2, 11].map(|count: u64| count_noun(count, "row differs", "rows differ"));
        assert_eq!(
            rows,
            [
                "0 rows differ",
                "1 row differs",
                "2 rows differ",
                "11 rows differ"
            ]
        );
    }
}
