//! Sibling modules must not import each other in a cycle, at any depth. Cargo enforces the same between crates.
//!
//! The imports of a module include those of its submodules. A submodule may use the items that its parent defines, because
//! that is how the methods of one type are divided among files. A unit test may use any part of its own top-level module.
//! Between the top-level modules and the crate root there are no exceptions.

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The crates outside `node`.
const OTHER_CRATES: [&str; 6] = ["client", "sim", "ops/bench", "tests", "tests/checker", "tests/harness"];

/// Types of `node/stream` that any sibling of their module may import, although that closes a cycle.
const RECURSIVE_TYPES: [&str; 3] = [
    // A list of entries holds its deferred part, which later fills the list.
    "reply::deferred::Deferred",
    // A group holds the state of `queue`, which adds methods to the group.
    "stream::group::Group",
    // A value holds a collection, and each collection converts to and from a value.
    "values::item::Value",
];

/// A module or an item, relative to the crate root.
type ItemPath = Vec<String>;
/// Source text by module.
type Sources = Vec<(ItemPath, String)>;
/// For each module, the siblings that it imports and the places where it does.
type Graph = BTreeMap<ItemPath, BTreeMap<ItemPath, BTreeSet<String>>>;

#[test]
fn sibling_modules_form_no_cycle() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let node_crates = std::fs::read_dir(root.join("node")).unwrap().map(|entry| entry.unwrap().path());
    let mut cycles = Vec::new();
    for dir in
        node_crates.filter(|path| path.join("src").is_dir()).chain(OTHER_CRATES.map(|name| root.join(name)))
    {
        let (name, mut sources) = (dir.strip_prefix(&root).unwrap().display(), Sources::new());
        read(&dir.join("src"), &[], &mut sources);
        let graph = imports(&sources);
        assert!(sources.len() == 1 || !graph.is_empty(), "found no imports in {name}");
        cycles.extend(cyclic_imports(&graph).iter().map(|import| format!("{name}: {import}")));
    }
    assert!(
        cycles.is_empty(),
        "import cycles; move the shared items to a lower module:\n{}",
        cycles.join("\n")
    );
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
        assert_eq!(!cyclic_imports(&imports(&sources)).is_empty(), cyclic, "{low}");
    }
}

#[test]
fn a_cycle_is_found_at_any_depth() {
    for (low, cyclic) in [
        ("use super::high::Item;", true),
        ("mod inner { use crate::parent::high::inner::Item; }", true),
        ("use super::Item;", true),
        ("use super::Renamed;", true),
        ("use crate::parent; fn f() { parent::high::g(); }", true),
        ("use super::*; fn f(item: Item) {}", true),
        ("use super::*; fn f() { high::g(); }", true),
        ("use super::*; fn f(high: Shared) {}", false),
        ("use super::Shared;", false),
        ("mod tests { use crate::parent::high; }", false),
        ("use other_crate::high::Item;", false),
    ] {
        let parent = "use high::{Item, Other as Renamed}; struct Shared; mod high { use super::low; }";
        let sources = vec![(vec![], format!("mod parent {{ {parent} mod low {{ {low} }} }}"))];
        assert_eq!(!cyclic_imports(&imports(&sources)).is_empty(), cyclic, "{low}");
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
    let mut names = Names::default();
    for (module, text) in sources {
        names.scan(text.parse().unwrap(), module);
    }
    let mut graph = Graph::new();
    for (module, path) in &names.mentions {
        let target = names.resolve(path);
        let owner = names.owner(&target);
        let depth = module.iter().zip(owner).take_while(|(left, right)| left == right).count();
        // The two children of the closest common ancestor. An empty path stands for that ancestor itself.
        let [from, to] = [module, owner].map(|side| side.get(..=depth).unwrap_or_default().to_vec());
        let are_siblings = !from.is_empty() && !to.is_empty();
        let counts = if depth == 0 { from != to } else { are_siblings && !is_exempt(module, &target) };
        if counts {
            let place = format!("{} imports {}", module.join("::"), target.join("::"));
            graph.entry(from).or_default().entry(to).or_default().insert(place);
        }
    }
    graph
}

fn is_exempt(module: &[String], target: &[String]) -> bool {
    let is_target = |name: &&str| target.starts_with(&name.split("::").map(String::from).collect::<Vec<_>>());
    module.iter().any(|name| name == "tests") || RECURSIVE_TYPES.iter().any(is_target)
}

/// The names in one crate.
#[derive(Default)]
struct Names {
    modules: BTreeSet<ItemPath>,
    /// The path behind each name that a `use` introduces.
    aliases: BTreeMap<ItemPath, ItemPath>,
    /// The modules that contain `use super::*`.
    inheriting: BTreeSet<ItemPath>,
    /// Each module with the paths that occur in it.
    mentions: BTreeSet<(ItemPath, ItemPath)>,
}

impl Names {
    /// Works on tokens, so that it sees into macro calls.
    fn scan(&mut self, stream: TokenStream, module: &[String]) {
        self.modules.insert(module.to_vec());
        let tokens: Vec<_> = stream.into_iter().collect();
        let mut rest = &tokens[..];
        while !rest.is_empty() {
            let mut paths = Vec::new();
            rest = match rest {
                [TokenTree::Ident(word), TokenTree::Ident(name), TokenTree::Group(body), rest @ ..]
                    if word == "mod" =>
                {
                    self.scan(body.stream(), &[module, &[name.to_string()]].concat());
                    rest
                }
                [TokenTree::Ident(word), tree @ ..] if word == "use" => {
                    let rest = follow(tree, module.to_vec(), &mut paths);
                    for (name, path) in &paths {
                        self.add_alias(module, name, path);
                    }
                    rest
                }
                // A single word can name a type from `use super::*`. In lowercase, it is usually a variable or a field.
                [TokenTree::Ident(word), next @ ..]
                    if after_separator(next).is_some()
                        || (self.inheriting.contains(module)
                            && word.to_string().starts_with(char::is_uppercase)) =>
                {
                    follow(rest, module.to_vec(), &mut paths)
                }
                [TokenTree::Group(group), rest @ ..] => {
                    self.scan(group.stream(), module);
                    rest
                }
                _ => &rest[1..],
            };
            self.mentions.extend(paths.into_iter().map(|(_, path)| (module.to_vec(), path)));
        }
    }

    fn add_alias(&mut self, module: &[String], name: &str, path: &[String]) {
        let alias = [module, &[name.to_owned()]].concat();
        if name == "*" {
            if path.len() == module.len() && module.starts_with(&path[..path.len() - 1]) {
                self.inheriting.insert(module.to_vec());
            }
        } else if !path.starts_with(&alias) {
            self.aliases.insert(alias, path.to_vec());
        }
    }

    /// Follows imports and re-exports to the place that defines `path`.
    fn resolve(&self, path: &[String]) -> ItemPath {
        path.iter().fold(Vec::new(), |scope, name| {
            self.look_up(&scope, name).unwrap_or_else(|| [scope, vec![name.clone()]].concat())
        })
    }

    fn look_up(&self, scope: &[String], name: &str) -> Option<ItemPath> {
        let path = [scope, &[name.to_owned()]].concat();
        if self.modules.contains(&path) {
            Some(path)
        } else if let Some(target) = self.aliases.get(&path) {
            Some(self.resolve(target))
        } else if self.inheriting.contains(scope) {
            self.look_up(&scope[..scope.len() - 1], name)
        } else {
            None
        }
    }

    /// The innermost module on `path`.
    fn owner<'a>(&self, path: &'a [String]) -> &'a [String] {
        let depth = (1..=path.len()).rfind(|&depth| self.modules.contains(&path[..depth]));
        &path[..depth.unwrap_or(0)]
    }
}

/// Reads one path or `use` tree and returns the tokens after it. Each path comes with the name that a `use` would give it.
fn follow<'a>(
    tokens: &'a [TokenTree],
    mut path: ItemPath,
    paths: &mut Vec<(String, ItemPath)>,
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
    let name = match rest {
        [TokenTree::Ident(word), name, ..] if word == "as" => name.to_string(),
        _ => path.last().cloned().unwrap_or_default(),
    };
    paths.push((name, path));
    rest
}

fn after_separator(tokens: &[TokenTree]) -> Option<&[TokenTree]> {
    let (colons, rest) = tokens.split_at_checked(2)?;
    colons.iter().all(|token| is_punct(token, ':')).then_some(rest)
}

fn is_punct(token: &TokenTree, wanted: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == wanted)
}

/// The imports from which other imports lead back to the importing module.
fn cyclic_imports(graph: &Graph) -> Vec<&String> {
    let mut cyclic = Vec::new();
    for (from, targets) in graph {
        cyclic
            .extend(targets.iter().filter(|(to, _)| reaches(graph, to, from)).flat_map(|(_, places)| places));
    }
    cyclic
}

fn reaches(graph: &Graph, start: &ItemPath, goal: &ItemPath) -> bool {
    let (mut seen, mut pending) = (BTreeSet::new(), vec![start]);
    while let Some(module) = pending.pop() {
        if seen.insert(module) {
            pending.extend(graph.get(module).into_iter().flat_map(BTreeMap::keys));
        }
    }
    seen.contains(goal)
}
