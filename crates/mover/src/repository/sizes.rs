//! Records the sizes of a backup's files in its restic tree.
//!
//! `rustic_core` stores the size that a file had before it was read, which is 0 for a stream.
//! `restic restore` writes such a file as empty. The library has no interface for storing a changed
//! tree, so this module writes it as a pack file of its own, as described in restic's design
//! document under "Pack Format".

use aes256ctr_poly1305aes::aead::Aead as _;
use aes256ctr_poly1305aes::{Aes256CtrPoly1305Aes, Key};
use anyhow::{Context as _, Result, anyhow};
use ring::rand::{self, SystemRandom};
use rustic_core::repofile::{MasterKey, Tree};
use rustic_core::{FileType, TreeId};

use super::Repository;
use super::backend::{checksum, path};

/// The type of an uncompressed tree in the header of a pack file.
const TREE_BLOB: u8 = 1;

/// Stores a copy of the flat tree `id` with the real sizes, and returns the copy's ID. Returns `id`
/// itself if part of the backup is missing, which the caller's verification then reports.
pub(super) fn record(repository: &Repository, id: TreeId) -> Result<TreeId> {
    let reader = repository.reader()?;
    let Some(mut nodes) = reader.files(id)? else {
        return Ok(id);
    };
    for node in &mut nodes {
        let blobs = node.content.iter().flatten();
        match blobs.map(|blob| reader.blob_length(blob)).sum() {
            Some(size) => node.meta.size = size,
            None => return Ok(id),
        }
    }
    let (tree, id) = Tree { nodes }.serialize()?;
    if !reader.is_reusable(&id) {
        let pack = pack(&repository.open.key(), &tree, id)?;
        let name = path(FileType::Pack, &checksum(&pack).parse()?);
        repository.backend.store.write(&name, vec![pack.into()])?;
    }
    Ok(id)
}

/// Builds a pack file: the encrypted tree, the encrypted header, and the length of the latter.
fn pack(key: &MasterKey, tree: &[u8], id: TreeId) -> Result<Vec<u8>> {
    let length = |bytes: &[u8]| u32::try_from(bytes.len()).map(u32::to_le_bytes);
    let blob = encrypt(key, tree)?;
    let id = hex::decode(id.to_hex().as_str())?;
    let header = encrypt(key, &[&[TREE_BLOB], &length(&blob)?[..], &id].concat())?;
    Ok([&blob[..], &header, &length(&header)?].concat())
}

/// Returns a random nonce, followed by the ciphertext and its authentication tag.
fn encrypt(key: &MasterKey, plaintext: &[u8]) -> Result<Vec<u8>> {
    let key = [&key.encrypt[..], &key.mac.k, &key.mac.r].concat();
    let nonce = rand::generate::<[u8; 16]>(&SystemRandom::new()).ok();
    let nonce = nonce.context("no random numbers are available")?.expose();
    let sealed = Aes256CtrPoly1305Aes::new(Key::from_slice(&key))
        .encrypt(&nonce.into(), plaintext)
        .map_err(|_| anyhow!("cannot encrypt the backup's list of files"))?;
    Ok([&nonce[..], &sealed].concat())
}
