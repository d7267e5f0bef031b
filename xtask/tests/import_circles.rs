//! Sibling modules must not form import cycles.
//!
//! A parent and its children may use each other's items.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use syn::visit::{self, Visit};
use syn::{ItemMod, ItemUse, UseTree};

/// Path of a module or of something in it, from its crate's root.
type ModulePath = Vec<String>;
/// The text of each module; that of a crate's root may be in two files.
type Modules = BTreeMap<ModulePath, Vec<String>>;
/// For each module in a directory, the sibling modules that it imports.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// Collects the crate-internal paths that a module refers to.
struct Named<'a> {
    module: &'a [String],
    found: BTreeSet<ModulePath>,
}

impl Named<'_> {
    fn add(&mut self, path: &[String]) {
        let (mut base, mut rest) = (self.module.to_vec(), path);
        while let [first, after @ ..] = rest {
            match first.as_str() {
                "crate" => base.clear(),
                "super" => drop(base.pop()),
                "self" => {}
                _ => break,
            }
            rest = after;
        }
        base.extend_from_slice(rest);
        self.found.insert(base);
    }

    fn add_tree(&mut self, before: &[String], tree: &UseTree) {
        let with = |name: &syn::Ident| [before, &[name.to_string()]].concat();
        match tree {
            UseTree::Path(path) => self.add_tree(&with(&path.ident), &path.tree),
            UseTree::Name(name) => self.add(&with(&name.ident)),
            UseTree::Rename(rename) => self.add(&with(&rename.ident)),
            UseTree::Glob(_) => self.add(before),
            UseTree::Group(group) => {
                for tree in &group.items {
                    self.add_tree(before, tree);
                }
            }
        }
    }
}

impl<'ast> Visit<'ast> for Named<'_> {
    fn visit_item_use(&mut self, item: &'ast ItemUse) {
        self.add_tree(&[], &item.tree);
    }

    fn visit_path(&mut self, path: &'ast syn::Path) {
        let names: Vec<String> = path.segments.iter().map(|s| s.ident.to_string()).collect();
        if matches!(names[0].as_str(), "crate" | "super") {
            self.add(&names);
        }
        visit::visit_path(self, path);
    }

    /// Skips test modules, which may import anything.
    fn visit_item_mod(&mut self, item: &'ast ItemMod) {
        if item.ident != "tests" {
            visit::visit_item_mod(self, item);
        }
    }
}

/// Collects the source text of the modules under `folder` into `found`, excluding tests and
/// additional binaries.
fn modules(folder: &Path, path: &[String], found: &mut Modules) {
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let file = entry.path();
        let name = file.file_stem().unwrap().to_string_lossy().into_owned();
        let own = [path, std::slice::from_ref(&name)].concat();
        if file.is_dir() && name != "bin" {
            modules(&file, &own, found);
        } else if file.extension().is_some_and(|it| it == "rs") && !name.ends_with("tests") {
            let is_folders_own = matches!(name.as_str(), "mod" | "lib" | "main");
            let module = if is_folders_own { path.to_vec() } else { own };
            let text = fs::read_to_string(&file).unwrap();
            found.entry(module).or_default().push(text);
        }
    }
}

/// Builds the import graph of each directory's modules.
fn imports(modules: &Modules) -> BTreeMap<ModulePath, Imports> {
    let mut folders: BTreeMap<ModulePath, Imports> = BTreeMap::new();
    for (module, texts) in modules {
        let mut named = Named {
            module,
            found: BTreeSet::new(),
        };
        for text in texts {
            named.visit_file(&syn::parse_file(text).unwrap());
        }
        for path in named.found {
            let is_module = |length: &usize| modules.contains_key(&path[..*length]);
            let target = &path[..(0..=path.len()).rev().find(is_module).unwrap_or(0)];
            let same = module
                .iter()
                .zip(target)
                .take_while(|(a, b)| a == b)
                .count();
            if let (Some(from), Some(to)) = (module.get(same), target.get(same)) {
                let folder = folders.entry(module[..same].to_vec()).or_default();
                folder.entry(from.clone()).or_default().insert(to.clone());
            }
        }
    }
    folders
}

/// Returns the set of modules in each cycle.
fn cycles(imports: &Imports) -> BTreeSet<BTreeSet<String>> {
    let needs = |start: &String| {
        let (mut known, mut open) = (BTreeSet::new(), vec![start]);
        while let Some(module) = open.pop() {
            let new = imports.get(module).into_iter().flatten();
            open.extend(new.filter(|module| known.insert((*module).clone())));
        }
        known
    };
    let all: BTreeMap<_, _> = imports
        .keys()
        .map(|module| (module, needs(module)))
        .collect();
    let in_cycle = all
        .iter()
        .filter(|(module, needs)| needs.contains(**module));
    in_cycle
        .map(|(module, needs)| {
            let back = |other: &&String| all.get(other).is_some_and(|it| it.contains(*module));
            needs.iter().filter(back).cloned().collect()
        })
        .collect()
}

#[test]
fn modules_have_no_import_cycles() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let crates = ["crates", "test"]
        .into_iter()
        .flat_map(|folder| fs::read_dir(root.join(folder)).unwrap())
        .map(|entry| entry.unwrap().path());
    let mut found = vec![];
    for package in crates.chain([root.join("xtask"), root.join("e2e")]) {
        let mut all = BTreeMap::new();
        modules(&package.join("src"), &[], &mut all);
        for (folder, imports) in imports(&all) {
            let place = package
                .strip_prefix(root)
                .unwrap()
                .join("src")
                .join(folder.join("/"));
            for cycle in cycles(&imports) {
                let names: Vec<_> = cycle.into_iter().collect();
                found.push(format!("{}: {}", place.display(), names.join(" ")));
            }
        }
    }
    assert_eq!(
        found, [""; 0],
        "Import cycle: move the shared code into its own module, or pass it as an argument."
    );
}

#[test]
fn cycles_are_detected_but_parent_imports_are_allowed() {
    let module = |path: &str, text: &str| {
        let path = path
            .split('/')
            .filter(|part| !part.is_empty())
            .map(str::to_owned);
        (path.collect::<ModulePath>(), vec![text.to_owned()])
    };
    let all = [
        module("", "mod a; mod b; mod c; use a::A;"),
        module("a", "use crate::{b::B, Own};"),
        module(
            "b",
            "fn b() { crate::c::d::run() } mod tests { use crate::a::A; }",
        ),
        module("c", "pub mod d; use d::run;"),
        module("c/d", "use super::X; use super::super::a;"),
    ];
    let found = imports(&all.into());
    assert_eq!(
        cycles(&found[&vec![]]),
        [["a", "b", "c"].map(str::to_owned).into()].into()
    );
    assert!(!found.contains_key(&vec!["c".to_owned()]));
}
