//! Computes the hashes that are stored, or that nodes compare. Those of Rust's standard library may change with the compiler.

use siphasher::sip::SipHasher13;
use std::hash::Hasher;

/// Hashes a prefix and a list of values, of which any may be null. `pgaa.merge_state` stores such hashes, so this format never changes.
pub fn stable_hash(prefix: u32, values: impl IntoIterator<Item = Option<impl AsRef<[u8]>>>) -> u64 {
    let mut hasher = SipHasher13::new();
    hasher.write(&prefix.to_le_bytes());
    for value in values {
        hasher.write(&u64::from(value.is_some()).to_le_bytes());
        if let Some(bytes) = value.as_ref().map(AsRef::as_ref) {
            hasher.write(&(bytes.len() as u64).to_le_bytes());
            hasher.write(bytes);
        }
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_has_the_hash_that_earlier_releases_have_stored() {
        let key = [Some(b"key"), None];
        assert_eq!(stable_hash(16384, key), 0x4ca1_fc37_4609_d406);
    }
}
