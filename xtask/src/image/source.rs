//! The image folders of a checkout, and the content hash that decides whether one is built already.
//!
//! Invariant: two checkouts with equal folders, binaries and base have equal hashes; tests and
//! documents beside a Containerfile do not count.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use backlot_e2e::versions::{self, Version};
use sha2::{Digest, Sha256};

use super::base;
use super::store::Store;

/// Increment this when a change to the build process affects its output.
const RECIPE: &str = "1";
/// A comment line of a Containerfile that asks for static builds of the workspace's programs in the
/// context's `bin/`.
const BINARIES_MARK: &str = "# binaries:";
/// Entries of an image directory that are excluded from the build context.
const NOT_IN_IMAGE: &[&str] = &["test", "README.md", versions::FILE];
/// The pseudo-version for a second build of the default version, which has another digest.
pub const REBUILD: &str = "rebuild";
/// Directory of the simulated server that replaces an unavailable engine in tests.
const STAND_IN: &str = "test/stand-in";

/// The folder of one image.
#[derive(Clone)]
pub struct Source {
    /// Name of the image.
    pub name: String,
    /// Folder with the Containerfile, and the build context.
    pub folder: PathBuf,
    /// Programs of the workspace that the image contains.
    pub binaries: Vec<String>,
    /// The selected row of the version table. `None` if the folder has no table.
    pub version: Option<Version>,
    is_stand_in: bool,
    is_rebuild: bool,
}

/// Every image of the checkout, by name.
///
/// # Errors
///
/// Fails if the image or one of its files is missing or inaccessible.
pub fn all(store: &Store) -> Result<Vec<Source>> {
    let mut sources = vec![Source::read(
        "operator".to_owned(),
        store.checkout().join("deploy/image"),
    )];
    for parent in ["images", "dev/images"] {
        for folder in folders(&store.checkout().join(parent))? {
            if let Some(name) = folder.file_name().and_then(|name| name.to_str()) {
                sources.push(Source::read(name.to_owned(), folder.clone()));
                for fixture in ["applications", "source"] {
                    let folder = folder.join("test").join(fixture);
                    sources.push(Source::read(format!("{name}-{fixture}"), folder));
                }
            }
        }
    }
    let mut sources: Vec<Source> = sources
        .into_iter()
        .collect::<Result<Vec<_>>>()?
        .into_iter()
        .flatten()
        .collect();
    sources.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(sources)
}

/// The image `NAME` or `NAME@VERSION`, or an error that lists those there are.
///
/// # Errors
///
/// Fails if the image, the version or one of its files is missing or inaccessible.
pub fn find(store: &Store, name: &str) -> Result<Source> {
    if let Some((name, version)) = name.split_once('@') {
        return find(store, name)?.with_version(version);
    }
    let mut sources = all(store)?;
    if let Some(index) = sources.iter().position(|source| source.name == name) {
        return Ok(sources.swap_remove(index));
    }
    let names: Vec<&str> = sources.iter().map(|source| source.name.as_str()).collect();
    bail!(
        "no image {name:?} in this checkout: there are {}",
        names.join(", ")
    )
}

impl Source {
    /// The folder's image, or none if the folder has no Containerfile.
    fn read(name: String, folder: PathBuf) -> Result<Option<Self>> {
        let containerfile = folder.join("Containerfile");
        if !containerfile.is_file() {
            return Ok(None);
        }
        let text = fs::read_to_string(&containerfile)
            .with_context(|| format!("cannot read {}", containerfile.display()))?;
        let marked = text
            .lines()
            .filter_map(|line| line.strip_prefix(BINARIES_MARK));
        let binaries = marked
            .flat_map(str::split_whitespace)
            .map(str::to_owned)
            .collect();
        Ok(Some(Self {
            name,
            version: versions::read(&folder)?.pop(),
            folder,
            binaries,
            is_stand_in: false,
            is_rebuild: false,
        }))
    }

    /// Selects a row of the version table. Only the default version keeps the folder's name.
    fn with_version(mut self, version: &str) -> Result<Self> {
        if version == REBUILD {
            self.is_rebuild = true;
        } else if self.class_version()?.version == version {
            return Ok(self);
        } else {
            let mut rows = self.versions()?.into_iter();
            let row = rows.find(|row| row.version == version);
            let table = self.folder.join(versions::FILE);
            let context = || format!("{} has no version {version}", table.display());
            self.version = Some(row.with_context(context)?);
        }
        self.name = format!("{}-{version}", self.name);
        Ok(self)
    }

    /// All rows of the version table, oldest first.
    ///
    /// # Errors
    ///
    /// Fails if the table is invalid.
    pub fn versions(&self) -> Result<Vec<Version>> {
        versions::read(&self.folder)
    }

    /// The selected row of the version table.
    ///
    /// # Errors
    ///
    /// Fails if the folder has no version table, and therefore is not a database image.
    pub fn class_version(&self) -> Result<&Version> {
        let context = || format!("{} has no {}", self.folder.display(), versions::FILE);
        self.version.as_ref().with_context(context)
    }

    /// Options for `podman build` or `docker build` that select the version.
    pub fn build_options(&self) -> Vec<String> {
        let args = self.version.iter().flat_map(|version| &version.args);
        let args = args.map(|(name, value)| format!("--build-arg={name}={value}"));
        let label = self.is_rebuild.then_some("--label=dev.backlot.rebuild=1");
        args.chain(label.map(str::to_owned)).collect()
    }

    /// The Debian releases that the Containerfile builds on.
    ///
    /// # Errors
    ///
    /// Fails if the Containerfile cannot be read.
    pub fn suites(&self) -> Result<Vec<&'static str>> {
        let text = fs::read_to_string(self.folder.join(self.containerfile()))?;
        let is_used = |suite: &&str| *suite == base::SUITE || text.contains(&base::tag(suite));
        Ok(base::SUITES.into_iter().filter(is_used).collect())
    }

    /// Hash of everything that decides the image's content; `programs` are the built files of
    /// [`Source::binaries`].
    ///
    /// # Errors
    ///
    /// Fails if the image or one of its files is missing or inaccessible.
    pub fn hash(&self, programs: &[PathBuf]) -> Result<String> {
        let mut hash = Sha256::new();
        for suite in self.suites()? {
            hash.update(format!("{RECIPE} {}\n", base::key(suite)));
        }
        hash.update(self.build_options().join("\n"));
        for file in self.files()? {
            hash_file(&mut hash, &self.folder.join(&file), &file)?;
        }
        for program in programs {
            hash_file(
                &mut hash,
                program,
                Path::new(program.file_name().unwrap_or_default()),
            )?;
        }
        Ok(format!("{:x}", hash.finalize())[..16].to_owned())
    }

    /// Returns whether the engine comes from a vendor repository that may be unreachable. Such
    /// images have a stand-in for tests.
    pub fn needs_vendor(&self) -> bool {
        self.folder.join(STAND_IN).is_dir()
    }

    /// Returns the variant of the image to test. If the engine comes from a vendor repository, that
    /// variant contains a simulated server instead of the real engine.
    pub fn for_tests(&self) -> Self {
        let mut source = self.clone();
        if self.needs_vendor() {
            source.name += "-stand-in";
            source.is_stand_in = true;
        }
        source
    }

    /// The Containerfile, relative to the folder.
    pub fn containerfile(&self) -> PathBuf {
        Path::new(if self.is_stand_in { STAND_IN } else { "" }).join("Containerfile")
    }

    /// Copies the build context to `destination`.
    ///
    /// Links to shared files outside the folder become regular files, because container engines
    /// do not follow links out of a context. Links within the folder are preserved.
    ///
    /// # Errors
    ///
    /// Fails if the image or one of its files is missing or inaccessible.
    pub fn stage(&self, destination: &Path) -> Result<()> {
        for file in self.files()? {
            let (from, to) = (self.folder.join(&file), destination.join(&file));
            fs::create_dir_all(to.parent().unwrap_or(destination))?;
            if to.symlink_metadata().is_ok() {
                fs::remove_file(&to)?;
            }
            match fs::read_link(&from) {
                Ok(target) if !leaves_folder(&file, &target) => symlink(target, &to),
                _ => fs::copy(&from, &to).map(drop),
            }
            .with_context(|| format!("cannot copy {}", from.display()))?;
        }
        Ok(())
    }

    /// The files of the context, relative to the folder, in a stable order.
    ///
    /// # Errors
    ///
    /// Fails if the image or one of its files is missing or inaccessible.
    pub fn files(&self) -> Result<Vec<PathBuf>> {
        let mut found = Vec::new();
        let mut open = vec![PathBuf::new()];
        open.extend(self.is_stand_in.then(|| STAND_IN.into()));
        while let Some(folder) = open.pop() {
            let path = self.folder.join(&folder);
            for entry in
                fs::read_dir(&path).with_context(|| format!("cannot read {}", path.display()))?
            {
                let entry = entry?;
                let relative = folder.join(entry.file_name());
                if NOT_IN_IMAGE.iter().any(|name| relative == Path::new(name)) {
                    continue;
                }
                // Follows links, so that two folders can share a directory.
                if entry.path().is_dir() {
                    open.push(relative);
                } else {
                    found.push(relative);
                }
            }
        }
        found.sort();
        Ok(found)
    }
}

/// Whether the `target` of `link`, a path relative to an image folder, is outside that folder.
fn leaves_folder(link: &Path, target: &Path) -> bool {
    target.iter().take_while(|part| *part == "..").count() >= link.iter().count()
}

fn hash_file(hash: &mut Sha256, path: &Path, name: &Path) -> Result<()> {
    let content = fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    let executable = fs::metadata(path)?.permissions().mode() & 0o111 != 0;
    hash.update(format!(
        "{} {executable} {}\n",
        name.display(),
        content.len()
    ));
    hash.update(content);
    Ok(())
}

fn folders(parent: &Path) -> Result<Vec<PathBuf>> {
    if !parent.is_dir() {
        return Ok(Vec::new());
    }
    let mut folders = Vec::new();
    for entry in
        fs::read_dir(parent).with_context(|| format!("cannot read {}", parent.display()))?
    {
        let path = entry?.path();
        if path.is_dir() {
            folders.push(path);
        }
    }
    Ok(folders)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(folder: &Path) -> Source {
        Source::read("x".to_owned(), folder.to_path_buf())
            .unwrap()
            .unwrap()
    }

    #[test]
    fn staging_resolves_only_links_to_shared_files() {
        let root = tempfile::tempdir().unwrap();
        let (folder, context) = (root.path().join("acme"), root.path().join("context"));
        fs::create_dir_all(folder.join("db")).unwrap();
        fs::write(folder.join("Containerfile"), "").unwrap();
        fs::write(root.path().join("shared"), "code").unwrap();
        symlink("../../shared", folder.join("db/lib")).unwrap();
        symlink("../db/lib", folder.join("db/verb")).unwrap();
        image(&folder).stage(&context).unwrap();
        assert!(!context.join("db/lib").is_symlink());
        assert!(context.join("db/verb").is_symlink());
        assert_eq!(fs::read(context.join("db/verb")).unwrap(), b"code");
    }

    #[test]
    fn a_version_selects_build_arguments_and_changes_the_hash() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("Containerfile"), "").unwrap();
        let table = "[{version: '1', tier: Preview, args: {A: old}},
            {version: '2', tier: Stable, args: {A: new}}]";
        fs::write(folder.path().join(versions::FILE), table).unwrap();
        let select = |version| image(folder.path()).with_version(version);
        let [old, new, rebuild] = ["1", "2", REBUILD].map(|it| select(it).unwrap());
        assert_eq!((&*old.name, &*new.name), ("x-1", "x"));
        assert_eq!(old.build_options(), ["--build-arg=A=old"]);
        for other in [old, rebuild] {
            assert_ne!(other.hash(&[]).unwrap(), new.hash(&[]).unwrap());
        }
        assert!(select("3").is_err());
    }

    #[test]
    fn hash_depends_only_on_image_content() {
        let folder = std::env::temp_dir().join(format!("backlot-source-{}", std::process::id()));
        fs::create_dir_all(folder.join("test")).unwrap();
        fs::create_dir_all(folder.join("db")).unwrap();
        fs::write(
            folder.join("Containerfile"),
            "# binaries: one two\nFROM scratch\n",
        )
        .unwrap();
        fs::write(folder.join("db/verb"), "x").unwrap();
        assert_eq!(image(&folder).binaries, ["one", "two"]);
        let hash = image(&folder).hash(&[]).unwrap();

        fs::write(folder.join("test/extra"), "x").unwrap();
        fs::write(folder.join("README.md"), "x").unwrap();
        assert_eq!(image(&folder).hash(&[]).unwrap(), hash);

        fs::set_permissions(folder.join("db/verb"), fs::Permissions::from_mode(0o755)).unwrap();
        let executable = image(&folder).hash(&[]).unwrap();
        assert_ne!(executable, hash);
        fs::rename(folder.join("db/verb"), folder.join("db/verbs")).unwrap();
        assert_ne!(image(&folder).hash(&[]).unwrap(), executable);
        assert_ne!(
            image(&folder).hash(&[folder.join("db/verbs")]).unwrap(),
            image(&folder).hash(&[]).unwrap()
        );
        fs::remove_dir_all(&folder).unwrap();
    }
}
