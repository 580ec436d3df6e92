//! Cutting keys into batches that fit into one message between agents.

use super::Key;

/// Keys in one call at most.
pub const KEYS_MAX: usize = 500;

/// Bytes of the keys in one call at most, unless it is a single key: a request may have 4 MiB.
const BYTES_MAX: usize = 512 * 1024;

/// Splits keys into batches, and keeps their order.
#[must_use]
pub fn split_into_batches(keys: &[Key]) -> Vec<&[Key]> {
    let (mut batches, mut begin, mut bytes) = (Vec::new(), 0, 0);
    for (index, key) in keys.iter().enumerate() {
        let length: usize = key.iter().map(String::len).sum();
        let full = index - begin == KEYS_MAX || bytes + length > BYTES_MAX;
        if full && index > begin {
            batches.extend(keys.get(begin..index));
            (begin, bytes) = (index, 0);
        }
        bytes += length;
    }
    batches.extend(keys.get(begin..).filter(|rest| !rest.is_empty()));
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_bounded_by_keys_and_by_bytes_and_lose_none() {
        let key = |length: usize| vec!["x".repeat(length)];
        let lengths = |keys: &[Key]| {
            split_into_batches(keys)
                .iter()
                .map(|b| b.len())
                .collect::<Vec<_>>()
        };
        assert_eq!(lengths(&[]), [0; 0]);
        assert_eq!(lengths(&vec![key(1); 1_001]), [500, 500, 1]);
        // One that is too long for a batch travels alone, and doesn't keep the others back.
        let long = [key(1), key(BYTES_MAX + 1), key(1), key(1)];
        assert_eq!(lengths(&long), [1, 1, 2]);
        assert_eq!(split_into_batches(&long).concat(), long);
    }
}
