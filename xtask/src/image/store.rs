//! Where images live: the cache folder, its locks, and the checkout that is built.
//!
//! Each image has its own lock, so different images build concurrently. Readers need no lock,
//! because files are replaced atomically.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use backlot_dev_cluster::cache;

/// The paths of the image build cache and of the repository checkout.
pub struct Store {
    checkout: PathBuf,
    folder: PathBuf,
}

impl Store {
    /// The store under `BACKLOT_CACHE`, or else under `~/.cache/backlot`.
    ///
    /// # Errors
    ///
    /// Fails if a file system operation fails.
    pub fn open() -> Result<Self> {
        let folder = cache()?.join("images");
        fs::create_dir_all(&folder)
            .with_context(|| format!("cannot create {}", folder.display()))?;
        let checkout = backlot_e2e::profile::checkout()
            .canonicalize()
            .context("cannot find the checkout")?;
        Ok(Self { checkout, folder })
    }

    /// The checkout whose images are built.
    pub fn checkout(&self) -> &Path {
        &self.checkout
    }

    /// A file or folder of the store.
    pub fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.folder.join(name)
    }

    /// A folder of the store, created when absent.
    ///
    /// # Errors
    ///
    /// Fails if a file system operation fails.
    pub fn subfolder(&self, name: impl AsRef<Path>) -> Result<PathBuf> {
        let folder = self.path(name);
        fs::create_dir_all(&folder)
            .with_context(|| format!("cannot create {}", folder.display()))?;
        Ok(folder)
    }

    /// Waits for the exclusive lock `name`, which is held until the result is dropped.
    ///
    /// # Errors
    ///
    /// Fails if a file system operation fails.
    pub fn lock(&self, name: &str) -> Result<File> {
        let file = self.lock_file(name)?;
        file.lock()
            .with_context(|| format!("cannot lock {name} in {}", self.folder.display()))?;
        Ok(file)
    }

    /// Opens the file of the lock `name` without locking it.
    ///
    /// # Errors
    ///
    /// Fails if a file system operation fails.
    pub fn lock_file(&self, name: &str) -> Result<File> {
        let path = self.subfolder("locks")?.join(name);
        File::create(&path).with_context(|| format!("cannot open {}", path.display()))
    }
}

/// Replaces a file atomically, unless it already has this content.
///
/// # Errors
///
/// Fails if a file system operation fails.
pub fn write(path: &Path, content: &[u8], mode: u32) -> Result<()> {
    if fs::read(path).is_ok_and(|present| present == content) {
        return Ok(());
    }
    let replace = || -> Result<()> {
        let mut part = tempfile::NamedTempFile::new_in(path.parent().context("no parent folder")?)?;
        part.write_all(content)?;
        fs::set_permissions(&part, fs::Permissions::from_mode(mode))?;
        Ok(part.into_temp_path().persist(path)?)
    };
    replace().with_context(|| format!("cannot write {}", path.display()))
}
