//! Fails if sibling files or folders of any crate import each other in a cycle, if an engine is used outside its folder,
//! or if a layer of the coordinator imports a higher one.
//!
//! The agent has a stricter rule, which also counts imports between a module and its children. So its files import their
//! siblings directly, and not through a re-export of their parent.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// A path from the crate's root, which is the empty path.
type Module = Vec<String>;

/// The code of each file, without comments and unit tests.
fn read(folder: &Path, parent: &[String], sources: &mut BTreeMap<Module, String>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap();
        let module = [parent, &[name.to_owned()]].concat();
        if ["tests", "sim"].contains(&name) {
            continue;
        }
        if path.is_dir() {
            read(&path, &module, sources);
        } else if path.extension() == Some("rs".as_ref()) {
            let text = fs::read_to_string(&path).unwrap();
            let lines = text.lines().take_while(|line| *line != "mod tests {");
            let code: Vec<&str> = lines.filter_map(|line| line.split("//").next()).collect();
            let module = if ["mod", "lib"].contains(&name) { parent.to_vec() } else { module };
            sources.insert(module, code.join("\n"));
        }
    }
}

/// Every `a::b` in `code`, with `a::{b, c}` expanded.
fn paths(code: &str) -> Vec<String> {
    let (mut found, mut prefixes) = (Vec::new(), Vec::<String>::new());
    let is_separator = |one: char| !one.is_alphanumeric() && !"_:".contains(one);
    for token in code.split_inclusive(is_separator) {
        let word = token.trim_end_matches(is_separator);
        let path = format!("{}{word}", prefixes.last().map_or("", String::as_str));
        if token.ends_with("::{") {
            prefixes.push(path);
            continue;
        }
        if !word.is_empty() && path.contains("::") {
            found.push(path);
        }
        if token.ends_with('}') {
            prefixes.pop();
        }
    }
    found
}

/// The file that `path` leads to from the file `from`; `from` itself for a path into another crate.
fn resolve(path: &str, from: &Module, sources: &BTreeMap<Module, String>) -> Module {
    let mut module = from.clone();
    for name in path.split("::") {
        match name {
            "crate" => module.clear(),
            "super" => drop(module.pop()),
            "self" => {}
            _ => {
                let child = [&module[..], &[name.to_owned()]].concat();
                if !sources.contains_key(&child) {
                    break;
                }
                module = child;
            }
        }
    }
    module
}

/// As [`resolve`], and on through the `use` lines of the file that `path` leads to.
fn definition(path: &str, from: &Module, sources: &BTreeMap<Module, String>) -> Module {
    let module = resolve(path, from, sources);
    let is_module = |name: &&str| {
        ["crate", "super", "self"].contains(name) || module.iter().any(|one| one == name)
    };
    let Some(name) = path.split("::").find(|name| !is_module(name)).filter(|_| module != *from)
    else {
        return module;
    };
    let uses = sources[&module].split(';').filter_map(|statement| {
        let (before, tree) = statement.rsplit_once("use ")?;
        let start = before.rsplit('\n').next()?;
        (start.is_empty() || start.starts_with("pub")).then_some(tree)
    });
    let used = uses
        .flat_map(|tree| paths(&format!("{tree};")))
        .find(|used| used.ends_with(&format!("::{name}")));
    used.map_or(module.clone(), |used| definition(&used, &module, sources))
}

/// The imports between siblings that lie on a cycle, or between two.
fn sibling_cycles(sources: &BTreeMap<Module, String>) -> Vec<String> {
    cycles_by(sources, |path, from| {
        let to = definition(path, from, sources);
        (!to.starts_with(from) && !from.starts_with(&to)).then_some(to)
    })
}

/// The same, with the imports between a module and its children.
fn cycles(sources: &BTreeMap<Module, String>) -> Vec<String> {
    cycles_by(sources, |path, from| Some(resolve(path, from, sources)).filter(|to| to != from))
}

fn cycles_by(
    sources: &BTreeMap<Module, String>,
    imported_file: impl Fn(&str, &Module) -> Option<Module>,
) -> Vec<String> {
    let mut imports = BTreeMap::new();
    for (from, code) in sources {
        for path in paths(code) {
            let Some(to) = imported_file(&path, from) else { continue };
            // An import between two files is one between the siblings that contain them.
            let common = from.iter().zip(&to).take_while(|(one, other)| one == other).count();
            let sibling = |file: &Module| {
                format!(
                    "{}/{}",
                    file[..common].join("/"),
                    file.get(common).map_or("", String::as_str)
                )
            };
            let import = format!("crate::{} uses {path}", from.join("::"));
            imports.insert((sibling(from), sibling(&to)), import);
        }
    }
    loop {
        let (importers, imported): (BTreeSet<_>, BTreeSet<_>) = imports.keys().cloned().unzip();
        let before = imports.len();
        imports.retain(|(from, to), _| imported.contains(from) && importers.contains(to));
        if imports.len() == before {
            return imports.into_values().collect();
        }
    }
}

fn sources_in(package: &Path) -> BTreeMap<Module, String> {
    let mut sources = BTreeMap::new();
    read(&Path::new(env!("CARGO_MANIFEST_DIR")).join(package).join("src"), &[], &mut sources);
    sources
}

fn sources_of(name: &str) -> BTreeMap<Module, String> {
    sources_in(&Path::new("crates").join(name))
}

fn agent() -> BTreeMap<Module, String> {
    sources_of("agent")
}

/// The coordinator's imports from a lower layer into a higher one. Its root is the highest.
fn upward_imports(sources: &BTreeMap<Module, String>) -> Vec<String> {
    const LAYERS: &str = "database_engine engine store history observed failover leader recover managed status dashboard api run simulated";
    let layer = |module: &Module| {
        module.first().map_or(usize::MAX, |name| {
            LAYERS.split(' ').position(|layer| layer == name).expect("add the module to LAYERS")
        })
    };
    let mut found = Vec::new();
    for (from, code) in sources {
        let upward = paths(code)
            .into_iter()
            .filter(|path| layer(&resolve(path, from, sources)) > layer(from));
        found.extend(upward.map(|path| format!("crate::{} uses {path}", from.join("::"))));
    }
    found
}

#[test]
fn the_coordinator_imports_only_lower_layers() {
    let mut sources = sources_of("coordinator");
    assert_eq!(upward_imports(&sources), [""; 0]);
    sources.get_mut(&vec!["observed".to_owned()]).unwrap().push_str("use super::leader::term;");
    assert_eq!(upward_imports(&sources).len(), 1);
}

#[test]
fn no_crate_has_a_cycle_between_siblings() {
    let crates = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/crates")).unwrap();
    for package in crates.map(|entry| entry.unwrap().path()).chain([".".into(), "wal".into()]) {
        let found = sibling_cycles(&sources_in(&package));
        assert!(
            found.is_empty(),
            "in {package:?}, these imports form a cycle:\n{}",
            found.join("\n")
        );
    }
}

#[test]
fn a_cycle_through_a_re_export_is_found() {
    let sources = |upward: &str| {
        let files = [
            (vec![], "pub use high::High;"),
            (vec!["high".to_owned()], "use super::low::Low;"),
            (vec!["low".to_owned()], upward),
        ];
        BTreeMap::from(files.map(|(module, code)| (module, code.to_owned())))
    };
    assert_eq!(sibling_cycles(&sources("use crate::High;")).len(), 2);
    assert_eq!(sibling_cycles(&sources("use crate::DefinedInTheRoot;")), [""; 0]);
}

#[test]
fn the_agent_has_no_import_cycle() {
    let found = cycles(&agent());
    assert!(found.is_empty(), "these imports form a cycle:\n{}", found.join("\n"));
}

#[test]
fn a_planted_cycle_is_found() {
    for (file, code) in [
        // Between files, between folders, with a parent, and with the composition root.
        ("storage/retention", "use super::{held::Held, maintenance};"),
        ("source/retry", "fn f() { crate::engine::mysql::locks::backup_lock(); }"),
        ("state/alarm", "use super::Shared;"),
        ("storage/repair", "use crate::{error::{self}, parts::Parts};"),
        ("error", "use crate::run;"),
    ] {
        let mut sources = agent();
        let module: Module = file.split('/').map(str::to_owned).collect();
        sources.get_mut(&module).unwrap().push_str(code);
        let planted = format!("crate::{} uses", module.join("::"));
        assert!(cycles(&sources).iter().any(|import| import.starts_with(&planted)), "{code}");
    }
}

/// The paths into an engine's crates from files that must not know that engine.
fn engine_leaks(sources: &BTreeMap<Module, String>) -> Vec<String> {
    let (mysql, postgres) = (
        ["plimsoll_mysql", "plimsoll_binlog_server", "mysql_async", "mysql_common"],
        ["plimsoll_postgres", "plimsoll_mysql_to_postgres"],
    );
    let mut found = Vec::new();
    for (module, code) in sources {
        let forbidden = match module.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            ["engine", "mysql", ..] => [&postgres[..], &["crate::engine::postgres"]].concat(),
            ["engine", "postgres", ..] => [&mysql[..], &["crate::engine::mysql"]].concat(),
            ["engine" | "simulated", ..] => continue,
            _ => [&mysql[..], &postgres].concat(),
        };
        let leaks = paths(code)
            .into_iter()
            .filter(|path| forbidden.iter().any(|name| path.starts_with(name)));
        found.extend(leaks.map(|path| format!("crate::{} uses {path}", module.join("::"))));
    }
    found
}

#[test]
fn each_engine_is_used_only_in_its_folder() {
    assert_eq!(engine_leaks(&agent()), [""; 0]);
    for (file, code) in [
        ("storage/repair", "use plimsoll_mysql_backend::apply;"),
        ("state/shared", "fn f(_: plimsoll_postgres::Error) {}"),
        ("engine/postgres/server", "use crate::engine::{mysql::locks};"),
    ] {
        let planted = [(file.split('/').map(str::to_owned).collect(), code.to_owned())];
        assert_eq!(engine_leaks(&planted.into()).len(), 1, "{code}");
    }
}
