//! Tests of the imports between files: the layers inside `log`, `segments` and `api`, and no cycle across folders.
//!
//! An import counts for the file that defines the item, also if it goes through a re-export. Tests are left out.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// A module's path below the crate.
type Module = Vec<String>;
/// The files that each file imports, with the names of the items.
type Graph = BTreeMap<Module, BTreeMap<Module, BTreeSet<String>>>;

/// Returns the tokens of a formatted file's production code, without comments and visibilities.
fn tokens(text: &str) -> Vec<String> {
    let (mut code, mut lines) = (String::new(), text.lines());
    while let Some(line) = lines.next() {
        if line.trim() == "#[cfg(test)]" {
            let indent = line.len() - line.trim_start().len();
            lines.find(|it| it.len() - it.trim_start().len() == indent && it.ends_with([';', '}', ',']));
        } else {
            let line = line.split("//").next().unwrap_or_default();
            code += line.split_once("pub(in ").and_then(|(_, rest)| rest.split_once(')')).map_or(line, |it| it.1);
            code.push(' ');
        }
    }
    let spaced = |it: char| if it.is_alphanumeric() || it == '_' { it.to_string() } else { format!(" {it} ") };
    let spaced = code.chars().map(spaced).collect::<String>().replace(":  :", "::");
    spaced.split_whitespace().map(str::to_owned).collect()
}

/// Takes a path, or a tree of paths in braces, from the front. Adds each with the name that it would bind.
fn take_paths(rest: &mut &[String], mut path: Module, found: &mut Vec<(String, Module)>) {
    while let Some(token) = rest.split_off_first() {
        if token == "{" {
            while rest.first().is_some_and(|next| next != "}") {
                take_paths(rest, path.clone(), found);
                *rest = rest.strip_prefix(&[",".to_owned()]).unwrap_or(rest);
            }
            rest.split_off_first();
            return;
        }
        path.extend((token != "self" || path.is_empty()).then(|| token.clone()));
        match *rest {
            [next, after @ ..] if next == "::" => *rest = after,
            [next, name, after @ ..] if next == "as" => {
                *rest = after;
                return found.push((name.clone(), path));
            }
            _ => return found.push((path[path.len() - 1].clone(), path)),
        }
    }
}

#[derive(Default)]
struct File {
    /// What its `use` declarations bind.
    names: BTreeMap<String, Module>,
    paths: Vec<Module>,
}

fn parse(text: &str) -> File {
    let (tokens, mut file) = (tokens(text), File::default());
    let mut rest = &tokens[..];
    while let [before, _, after, ..] = rest {
        rest = &rest[1..];
        if after == "::" {
            let mut found = Vec::new();
            take_paths(&mut rest, Vec::new(), &mut found);
            file.paths.extend(found.iter().map(|(_, path)| path.clone()));
            file.names.extend(found.into_iter().filter(|_| before == "use"));
        }
    }
    file
}

fn read(folder: &Path, module: &[String], files: &mut BTreeMap<Module, File>) {
    for path in std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        let name = path.file_stem().unwrap().to_string_lossy().into_owned();
        let own: Module = module.iter().cloned().chain((name != "mod").then(|| name.clone())).collect();
        if name.ends_with("tests") || ["sim", "testing", "golden"].contains(&name.as_str()) {
            continue;
        }
        if path.is_dir() {
            assert!(!path.with_extension("rs").exists() || !has_source(&path), "{path:?}: its root must be mod.rs");
            read(&path, &own, files);
        } else if path.extension().is_some_and(|end| end == "rs") {
            files.insert(own, parse(&std::fs::read_to_string(&path).unwrap()));
        }
    }
}

fn has_source(folder: &Path) -> bool {
    std::fs::read_dir(folder).unwrap().any(|entry| entry.unwrap().path().extension().is_some_and(|end| end == "rs"))
}

/// Returns the file that defines what `path` names in `at`. Another crate's item counts for its importer.
fn resolve(files: &BTreeMap<Module, File>, at: &[String], path: &[String]) -> Module {
    let [first, rest @ ..] = path else { return at.to_vec() };
    let child = [at, std::slice::from_ref(first)].concat();
    match files.get(at).and_then(|file| file.names.get(first)) {
        _ if first == "crate" => resolve(files, &[], rest),
        _ if first == "self" => resolve(files, at, rest),
        _ if first == "super" => resolve(files, &at[..at.len().saturating_sub(1)], rest),
        _ if files.contains_key(&child) => resolve(files, &child, rest),
        Some(bound) if bound[0] != *first => resolve(files, at, &[bound, rest].concat()),
        _ => at.to_vec(),
    }
}

fn graph() -> Graph {
    let (mut files, mut graph) = (BTreeMap::new(), Graph::new());
    read(Path::new("src"), &[], &mut files);
    for (module, file) in &files {
        let imports = graph.entry(module.clone()).or_default();
        for path in &file.paths {
            imports.entry(resolve(&files, module, path)).or_default().extend(path.last().cloned());
        }
        imports.retain(|other, _| other != module && files.contains_key(other));
    }
    graph
}

fn describe(graph: &Graph, from: &Module, to: &Module) -> String {
    let names: Vec<&str> = graph[from][to].iter().take(4).map(String::as_str).collect();
    format!("{} imports {} ({})\n", from.join("/"), to.join("/"), names.join(" "))
}

fn reachable<'a>(graph: &'a Graph, from: &'a Module) -> BTreeSet<&'a Module> {
    let (mut seen, mut next) = (BTreeSet::from([from]), vec![from]);
    while let Some(file) = next.pop() {
        next.extend(graph[file].keys().filter(|other| seen.insert(other)));
    }
    seen
}

#[test]
fn no_import_cycle_spans_two_folders() {
    let (mut graph, mut problems) = (graph(), String::new());
    // A folder's root and the files below it may use each other.
    graph.iter_mut().for_each(|(from, imports)| imports.retain(|to, _| !to.starts_with(from) && !from.starts_with(to)));
    let is_root = |file: &Module| graph.keys().any(|other| other != file && other.starts_with(file));
    let folder = |file: &Module| file[..file.len() - usize::from(!is_root(file))].to_vec();
    let reach: BTreeMap<_, _> = graph.keys().map(|file| (file, reachable(&graph, file))).collect();
    let cycle_of = |file| reach[file].iter().copied().filter(|other| reach[other].contains(file)).collect::<Vec<_>>();
    for cycle in graph.keys().map(cycle_of).collect::<BTreeSet<_>>() {
        if cycle.iter().any(|file| folder(file) != folder(cycle[0])) {
            problems += &format!("\na cycle of {} files in {}:\n", cycle.len(), cycle[0].join("/"));
            for from in &cycle {
                problems
                    .extend(graph[*from].keys().filter(|to| cycle.contains(to)).map(|to| describe(&graph, from, to)));
            }
        }
    }
    assert!(problems.is_empty(), "{problems}");
}

/// Checks a module's `layers.txt`. Each line has the paths of one layer, from the lowest on. The longest matching path
/// decides a file's layer, and `mod` is the module's root file.
fn check_layers(module: &str) {
    let text = std::fs::read_to_string(format!("src/{module}/layers.txt")).unwrap();
    let layers: Vec<Vec<&str>> =
        text.lines().filter(|it| !it.starts_with('#')).map(|it| it.split(' ').collect()).collect();
    let (graph, mut problems) = (graph(), String::new());
    let layer = |file: &Module| {
        let path = if file.len() == 1 { "mod".to_owned() } else { file[1..].join("/") } + "/";
        let parts = layers.iter().enumerate().flat_map(|(at, parts)| parts.iter().map(move |part| (at, part)));
        let found = parts.filter(|(_, part)| path.starts_with(&format!("{part}/"))).max_by_key(|(_, part)| part.len());
        found.unwrap_or_else(|| panic!("{} is in no layer", file.join("/"))).0
    };
    for from in graph.keys().filter(|file| file[0] == module) {
        let own = layer(from);
        let higher = graph[from].keys().filter(|to| to[0] == module && layer(to) > own);
        problems.extend(higher.map(|to| describe(&graph, from, to)));
    }
    assert!(problems.is_empty(), "these imports run upward:\n{problems}");
}

#[test]
fn no_layer_of_log_imports_a_higher_one() {
    check_layers("log");
}

#[test]
fn no_layer_of_segments_imports_a_higher_one() {
    check_layers("segments");
}

#[test]
fn no_layer_of_api_imports_a_higher_one() {
    check_layers("api");
}

#[test]
fn api_handler_modules_do_not_import_each_other() {
    let (graph, layers) = (graph(), std::fs::read_to_string("src/api/layers.txt").unwrap());
    let subjects: Vec<&str> = layers.lines().find(|line| line.contains(" produce ")).unwrap().split(' ').collect();
    let is_handler =
        |file: &&Module| matches!(&file[..], [api, subject, ..] if api == "api" && subjects.contains(&&**subject));
    for from in graph.keys().filter(is_handler) {
        graph[from]
            .keys()
            .filter(is_handler)
            .for_each(|to| assert_eq!(from[1], to[1], "{}", describe(&graph, from, to)));
    }
}

#[test]
fn the_layer_check_follows_imports_through_braces_and_re_exports() {
    let texts =
        [("a", "use crate::b::{self, X as Y};\n#[cfg(test)]\nuse crate::d;"), ("b", "pub use super::c::X;"), ("c", "")];
    let files = BTreeMap::from(texts.map(|(name, text)| (vec![name.to_owned()], parse(text))));
    let (name, file) = files.first_key_value().unwrap();
    assert_eq!(file.paths.iter().flat_map(|path| resolve(&files, name, path)).collect::<Vec<_>>(), ["b", "c"]);
}
