//! The top-level modules of a crate must not import each other in a cycle.
//! Cargo enforces the same between crates.

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The crates outside `node`.
const OTHER_CRATES: [&str; 6] = ["client", "sim", "ops/bench", "tests", "tests/checker", "tests/harness"];

/// Stands for the items that `lib.rs` or `main.rs` defines or imports by a glob.
const ROOT: &str = "(root)";

/// Source text by module path.
type Sources = Vec<(Vec<String>, String)>;
/// For each top-level module, the modules that it imports and one place where it does.
type Graph = BTreeMap<String, BTreeMap<String, String>>;

#[test]
fn top_level_modules_form_no_cycle() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let node_crates = std::fs::read_dir(root.join("node")).unwrap().map(|entry| entry.unwrap().path());
    for dir in
        node_crates.filter(|path| path.join("src").is_dir()).chain(OTHER_CRATES.map(|name| root.join(name)))
    {
        let (name, mut sources) = (dir.display(), Sources::new());
        read(&dir.join("src"), &[], &mut sources);
        let graph = imports(&sources);
        assert!(sources.len() == 1 || !graph.is_empty(), "found no imports in {name}");
        let cycle = cyclic_imports(graph);
        assert!(
            cycle.is_empty(),
            "import cycle in {name}; move the shared item to a lower module:\n{}",
            cycle.join("\n")
        );
    }
}

#[test]
fn a_cycle_is_found_however_the_import_is_written() {
    for (low, cyclic) in [
        ("use crate::high::Item;", true),
        ("use crate::{low::Own, high::{self, Item}};", true),
        ("use crate::Item;", true),
        ("fn f() { assert!(super::high::g()); }", true),
        ("mod tests { use super::super::high; }", true),
        ("mod tests { use super::*; }", false),
        ("/// [`crate::high`]\npub(crate) const TEXT: &str = \"crate::high\";", false),
    ] {
        let sources = vec![
            (vec![], "mod high; mod low; pub use high::Item;".to_owned()),
            (vec!["high".to_owned()], "use crate::low;".to_owned()),
            (vec!["low".to_owned()], low.to_owned()),
        ];
        assert_eq!(!cyclic_imports(imports(&sources)).is_empty(), cyclic, "{low}");
    }
}

fn read(dir: &Path, parent: &[String], sources: &mut Sources) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap();
        let mut module = parent.to_vec();
        module.extend((!matches!(name, "mod" | "lib" | "main")).then(|| name.to_owned()));
        if path.is_dir() {
            read(&path, &module, sources);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            sources.push((module, std::fs::read_to_string(&path).unwrap()));
        }
    }
}

fn imports(sources: &Sources) -> Graph {
    let tops: BTreeSet<&String> = sources.iter().filter_map(|(module, _)| module.first()).collect();
    let mut found = Vec::new();
    for (module, text) in sources {
        let mut paths = Vec::new();
        scan(text.parse().unwrap(), module, &mut paths);
        found.extend(paths.into_iter().filter(|path| !path.is_empty()).map(|path| (module, path)));
    }
    // A name that the root re-exports belongs to the module that defines it.
    let in_root = found.iter().filter(|(module, path)| module.is_empty() && tops.contains(&path[0]));
    let mut owners: BTreeMap<_, _> = in_root.map(|(_, path)| (path.last().unwrap(), &path[0])).collect();
    owners.extend(tops.iter().map(|top| (*top, *top)));
    let mut graph = Graph::new();
    for (module, path) in &found {
        let from = module.first().map_or(ROOT, String::as_str);
        let to = owners.get(&path[0]).map_or(ROOT, |owner| owner.as_str());
        if from != to {
            let place = format!("{} imports {}", module.join("::"), path.join("::"));
            graph.entry(from.to_owned()).or_default().insert(to.to_owned(), place);
        }
    }
    graph
}

/// Collects every path in `stream`, relative to the crate root. It works on tokens, so that it sees into macro calls.
fn scan(stream: TokenStream, module: &[String], paths: &mut Vec<Vec<String>>) {
    let tokens: Vec<_> = stream.into_iter().collect();
    let mut rest = &tokens[..];
    while !rest.is_empty() {
        rest = match rest {
            [TokenTree::Ident(word), TokenTree::Ident(name), TokenTree::Group(body), rest @ ..]
                if word == "mod" =>
            {
                scan(body.stream(), &[module, &[name.to_string()]].concat(), paths);
                rest
            }
            [TokenTree::Ident(_), next @ ..] if after_separator(next).is_some() => {
                follow(rest, module.to_vec(), paths)
            }
            [TokenTree::Group(group), rest @ ..] => {
                scan(group.stream(), module, paths);
                rest
            }
            _ => &rest[1..],
        };
    }
}

/// Reads one path or `use` tree and returns the tokens after it.
fn follow<'a>(
    tokens: &'a [TokenTree],
    mut path: Vec<String>,
    paths: &mut Vec<Vec<String>>,
) -> &'a [TokenTree] {
    let Some((first, rest)) = tokens.split_first() else { return tokens };
    match first {
        TokenTree::Group(group) if group.delimiter() == Delimiter::Brace => {
            let list: Vec<_> = group.stream().into_iter().collect();
            for branch in list.split(|token| is_punct(token, ',')) {
                follow(branch, path.clone(), paths);
            }
            return rest;
        }
        TokenTree::Ident(word) if word == "crate" => path.clear(),
        TokenTree::Ident(word) if word == "super" => drop(path.pop()),
        TokenTree::Ident(word) if word == "self" => {}
        other => path.push(other.to_string()),
    }
    if let Some(rest) = after_separator(rest) {
        return follow(rest, path, paths);
    }
    paths.push(path);
    rest
}

fn after_separator(tokens: &[TokenTree]) -> Option<&[TokenTree]> {
    let (colons, rest) = tokens.split_at_checked(2)?;
    colons.iter().all(|token| is_punct(token, ':')).then_some(rest)
}

fn is_punct(token: &TokenTree, wanted: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == wanted)
}

/// Removes modules that import nothing or that nothing imports, until only cycles are left.
fn cyclic_imports(mut graph: Graph) -> Vec<String> {
    loop {
        let before = graph.clone();
        graph.retain(|module, targets| {
            targets.retain(|target, _| before.contains_key(target));
            !targets.is_empty() && before.values().any(|other| other.contains_key(module))
        });
        if graph == before {
            return graph.into_values().flat_map(BTreeMap::into_values).collect();
        }
    }
}
