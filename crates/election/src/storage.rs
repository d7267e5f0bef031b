//! The on-disk format of [`Stored`]: two slots, each with a checksum.
//!
//! The driver writes the output of [`encode`] to one slot and syncs, then to the other slot and
//! syncs again. Both slots are in one preallocated file, so a full disk has no effect. If one slot
//! is torn or corrupted, the other is valid, because messages are sent only after both writes.

use sha2::{Digest, Sha256};

use crate::Stored;

/// Size of each of the two copies (slots) of the election state on disk, in bytes.
pub const SLOT: usize = 16 << 10;

const CHECKSUM: usize = 32;
const HEADER: usize = CHECKSUM + 8 + 4;

/// An error in encoding or decoding the election state.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum StorageError {
    /// Both copies of the election state are corrupt. The member no longer knows how it voted, so
    /// it must never vote again under this identity.
    #[error(
        "both copies of the leader election state on the volume are damaged; replace this \
         member with one that has a new volume"
    )]
    Corrupted,
    /// The encoded election state exceeds the space reserved on disk. The limits on voters and
    /// terms should make this impossible.
    #[error(
        "cannot save the leader election state: its {0} bytes exceed the space reserved in the \
         state file"
    )]
    TooLarge(usize),
}

/// Encodes the election state as one on-disk copy (slot). `sequence` must increase with every
/// write.
///
/// # Errors
///
/// Fails if the state does not fit into [`SLOT`] bytes.
pub fn encode(stored: &Stored, sequence: u64) -> Result<Vec<u8>, StorageError> {
    let payload = serde_json::to_vec(stored).unwrap_or_default();
    let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
    if payload.len() > SLOT - HEADER {
        return Err(StorageError::TooLarge(payload.len()));
    }
    let mut content = sequence.to_be_bytes().to_vec();
    content.extend(length.to_be_bytes());
    content.extend(payload);
    let mut slot = Sha256::digest(&content).to_vec();
    slot.extend(content);
    slot.resize(SLOT, 0);
    Ok(slot)
}

/// Decodes the two on-disk copies of the election state, and returns the newest valid one with its
/// sequence number.
///
/// # Errors
///
/// Fails if both slots are truncated or corrupted.
pub fn decode(slots: [&[u8]; 2]) -> Result<(Stored, u64), StorageError> {
    let valid = slots.into_iter().filter_map(decode_slot);
    valid
        .max_by_key(|(_, sequence)| *sequence)
        .ok_or(StorageError::Corrupted)
}

fn decode_slot(slot: &[u8]) -> Option<(Stored, u64)> {
    let (checksum, content) = slot.split_at_checked(CHECKSUM)?;
    let (sequence, rest) = content.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
    let payload = rest.get(..length)?;
    let hashed = &content[..8 + 4 + length];
    if Sha256::digest(hashed).as_slice() != checksum {
        return None;
    }
    let stored = serde_json::from_slice(payload).ok()?;
    Some((stored, u64::from_be_bytes(*sequence)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{Durability, MemberId, Promised};

    fn stored(epoch: u64) -> Stored {
        let member = MemberId {
            ordinal: 0,
            volume: 7,
        };
        let mut stored = Stored::bootstrap(member, Durability::Quorum, 1500);
        stored.promised = Promised {
            epoch,
            to: Some(member),
        };
        stored
    }

    proptest! {
        /// Simulates a power failure at any byte of either write.
        #[test]
        fn a_torn_write_leaves_the_old_or_the_new(at in 0..SLOT, second: bool) {
            let (old, new) = (encode(&stored(1), 1).unwrap(), encode(&stored(2), 2).unwrap());
            let mut torn = new[..at].to_vec();
            torn.extend(&old[at..]);
            let slots: [&[u8]; 2] = if second { [&new, &torn] } else { [&torn, &old] };
            let (found, sequence) = decode(slots).unwrap();
            prop_assert_eq!(&found, &stored(sequence));
            prop_assert!(!second || sequence == 2, "a completed write was lost");
        }

        #[test]
        fn a_corrupted_slot_is_detected(at in 0..HEADER + 100, bit in 0_u8..8) {
            let good = encode(&stored(2), 2).unwrap();
            let mut bad = good.clone();
            bad[at] ^= 1_u8 << bit;
            prop_assert_eq!(decode([&bad, &good]), Ok((stored(2), 2)));
            prop_assert_eq!(decode([&bad, &bad]), Err(StorageError::Corrupted));
        }
    }

    #[test]
    fn an_empty_file_is_rejected() {
        assert_eq!(decode([&[], &[]]), Err(StorageError::Corrupted));
        assert_eq!(
            decode([&[0; SLOT], &[0; SLOT]]),
            Err(StorageError::Corrupted)
        );
    }
}
