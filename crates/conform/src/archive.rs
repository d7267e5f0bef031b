//! Files of an image, read from an export of a container that is never started.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::process::Stdio;

use anyhow::{Context as _, Result};

use crate::engine::Engine;

/// Maximum number of bytes read from a file.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// Maximum length of a symlink chain, as in the kernel.
const MAX_SYMLINK_DEPTH: usize = 40;

/// Path, mode and content of a file. A symlink within `/db` has the mode of its target, or 0 if it
/// is dangling.
pub type Entry = (String, u32, Vec<u8>);

/// Lists the files of `image` under `/db`, `/backlot` and any `.backlot` directory. Only the
/// content of `content_of` is read.
///
/// # Errors
///
/// Fails if the container cannot be created, exported or removed.
pub fn files(engine: &Engine, image: &str, content_of: &str) -> Result<Vec<Entry>> {
    // `create` requires a command if the image has none. The command never runs.
    let container = engine.run([
        "create",
        "--network",
        "none",
        "--entrypoint",
        "/none",
        image,
    ])?;
    let container = container.lines().last().unwrap_or_default().to_owned();
    let read = read(engine, &container, content_of);
    let removed = engine.remove(&[&container]);
    let files = read?;
    removed?;
    Ok(files)
}

fn read(engine: &Engine, container: &str, content_of: &str) -> Result<Vec<Entry>> {
    let mut child = engine
        .command(["export", container])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let output = child
        .stdout
        .take()
        .context("cannot read the standard output of the container export command")?;
    let mut archive = tar::Archive::new(std::io::BufReader::new(output));
    let mut found: Vec<Entry> = vec![];
    let mut links = BTreeMap::new();
    for entry in archive.entries()? {
        let entry = entry?;
        if entry.header().entry_type().is_dir() {
            continue;
        }
        let path = format!(
            "/{}",
            entry.path()?.display().to_string().trim_start_matches('/')
        );
        let is_relevant = ["/db/", "/backlot/"]
            .iter()
            .any(|start| path.starts_with(start))
            || path.contains("/.backlot/");
        if is_relevant {
            let mode = entry.header().mode()?;
            if entry.header().entry_type().is_symlink()
                && let Some(target) = entry.link_name()?
            {
                links.insert(
                    path.clone(),
                    resolve_link(&path, &target.display().to_string()),
                );
            }
            let mut content = vec![];
            if path == content_of {
                entry.take(MAX_FILE_BYTES).read_to_end(&mut content)?;
            }
            found.push((path, mode, content));
        }
    }
    child.wait()?;
    let modes = found.iter().map(|(path, mode, _)| (path.clone(), *mode));
    let modes: BTreeMap<_, _> = modes.collect();
    for (path, mode, _) in &mut found {
        *mode = target_mode(path, &modes, &links);
    }
    Ok(found)
}

/// Returns the absolute target path of the symlink at `link`.
fn resolve_link(link: &str, target: &str) -> String {
    let folder = link.rsplit_once('/').map_or("", |(folder, _)| folder);
    let start = if target.starts_with('/') { "" } else { folder };
    let mut parts: Vec<&str> = vec![];
    for part in start.split('/').chain(target.split('/')) {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            name => parts.push(name),
        }
    }
    format!("/{}", parts.join("/"))
}

fn target_mode(path: &str, modes: &BTreeMap<String, u32>, links: &BTreeMap<String, String>) -> u32 {
    let next = |at: &&str| links.get(*at).map(String::as_str);
    let mut chain = std::iter::successors(Some(path), next);
    let end = chain
        .by_ref()
        .take(MAX_SYMLINK_DEPTH)
        .last()
        .unwrap_or(path);
    match modes.get(end) {
        _ if chain.next().is_some() => 0,
        Some(mode) => *mode,
        // Targets outside `/db` were not read, so use the mode of the symlink itself.
        None if !end.starts_with("/db/") => modes.get(path).copied().unwrap_or(0),
        None => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn symlink_has_the_mode_of_its_target() {
        let links = [
            ("/db/verbs/role", "../lib/./verbs"),
            ("/db/verbs/health", "/db/verbs/role"),
            ("/db/verbs/render", "/usr/bin/acme-verbs"),
            ("/db/verbs/join", "../lib/misspelled"),
            ("/db/verbs/leave", "leave"),
        ];
        let mut modes = BTreeMap::from([("/db/lib/verbs".to_owned(), 0o750)]);
        modes.extend(links.map(|(path, _)| (path.to_owned(), 0o777)));
        let links = links.map(|(path, target)| (path.to_owned(), resolve_link(path, target)));
        let links = BTreeMap::from(links);
        let mode = |verb: &str| target_mode(&format!("/db/verbs/{verb}"), &modes, &links);
        assert_eq!((mode("role"), mode("health")), (0o750, 0o750));
        assert_eq!(mode("render"), 0o777);
        assert_eq!((mode("join"), mode("leave")), (0, 0));
    }
}
