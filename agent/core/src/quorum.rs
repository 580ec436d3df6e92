//! The arithmetic of majorities. Any two majorities of one group have a member in common.

/// The size of the smallest majority of `total`.
#[must_use]
pub const fn majority_of(total: usize) -> usize {
    total / 2 + 1
}

/// Is `count` more than half of `total`?
#[must_use]
pub const fn is_majority(count: usize, total: usize) -> bool {
    count >= majority_of(total)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_is_not_a_majority() {
        assert_eq!([0, 1, 2, 3, 4, 5].map(majority_of), [1, 1, 2, 2, 3, 3]);
        assert!(is_majority(3, 4) && !is_majority(2, 4));
    }
}
