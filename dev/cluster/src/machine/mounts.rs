//! Finds and releases the mounts and loop devices under a directory.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};

use crate::process::run;

/// Unmounts everything under `folder`, innermost first, and detaches its files' loop devices.
///
/// # Errors
/// Mounts or loop devices cannot be listed, or a mount remains after three attempts.
pub fn release(folder: &Path) -> Result<()> {
    for _ in 0..3 {
        let mounts = mounts_below(folder)?;
        if mounts.is_empty() {
            break;
        }
        for path in mounts.iter().rev() {
            // An earlier unmount may have removed this mount too. The next pass retries the rest.
            if run("umount", [path]).is_err() {
                let _ = run("umount", [Path::new("--lazy"), path]);
            }
        }
    }
    if let Some(path) = mounts_below(folder)?.first() {
        bail!("{} cannot be unmounted", path.display());
    }
    for device in loops_below(folder)? {
        // Ignore errors: the kernel detaches most loop devices with their last unmount.
        let _ = run("losetup", ["--detach", &device]);
    }
    Ok(())
}

/// Makes the folder a mount point whose later submounts propagate into containers. Idempotent.
///
/// # Errors
/// The mount table is unreadable, or `mount` fails.
pub fn make_shared(folder: &Path) -> Result<()> {
    // Nodes start in parallel.
    static LOCK: std::sync::Mutex<()> = std::sync::Mutex::new(());
    let _guard = LOCK.lock();
    if !mounts_below(folder)?.iter().any(|path| path == folder) {
        let options = ["--bind", "--make-shared"].map(Path::new);
        run("mount", options.into_iter().chain([folder, folder]))?;
    }
    Ok(())
}

/// Returns the mount points under `folder`, outermost first.
///
/// # Errors
/// The mount table is unreadable.
pub fn mounts_below(folder: &Path) -> Result<Vec<PathBuf>> {
    let table = fs::read_to_string("/proc/self/mountinfo").context("read the mount table")?;
    let points = table.lines().filter_map(|line| line.split(' ').nth(4));
    let unescaped = points.map(|point| {
        point
            .replace("\\040", " ")
            .replace("\\011", "\t")
            .replace("\\012", "\n")
            .replace("\\134", "\\")
    });
    Ok(unescaped
        .map(PathBuf::from)
        .filter(|path| path.starts_with(folder))
        .collect())
}

/// The loop devices of files in the folder.
///
/// # Errors
/// `losetup` fails.
pub fn loops_below(folder: &Path) -> Result<Vec<String>> {
    let list = run("losetup", ["--noheadings", "--output", "NAME,BACK-FILE"])?;
    let mut found = Vec::new();
    for line in list.lines() {
        if let Some((device, file)) = line.split_once(char::is_whitespace)
            && Path::new(file.trim()).starts_with(folder)
        {
            found.push(device.to_owned());
        }
    }
    Ok(found)
}
