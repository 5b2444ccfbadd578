//! Errors are typed: `String` is an error type only in released signatures and in tests.

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use std::collections::BTreeSet;
use std::path::Path;

/// The released items that have such a signature, as `FILE ITEM`. Nothing may be added.
const RELEASED: &str = include_str!("typed_errors.txt");

#[test]
fn only_released_signatures_use_strings_as_errors() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut found = BTreeSet::new();
    for directory in ["node", "client", "sim", "ops/bench"] {
        search(root, &root.join(directory), &mut found);
    }
    let released: BTreeSet<String> = RELEASED.lines().map(str::to_owned).collect();
    let new: Vec<_> = found.difference(&released).collect();
    assert!(new.is_empty(), "give these an error type instead of String: {new:#?}");
    let gone: Vec<_> = released.difference(&found).collect();
    assert!(gone.is_empty(), "these released signatures have moved or changed: {gone:#?}");
}

#[test]
fn a_string_error_is_found_however_it_is_written() {
    for (source, expected) in [
        ("fn f() -> Result<(), String> {}", &["f"][..]),
        ("fn f() -> std::result::Result<\nMap<u8, u8>,\nString,\n> {}", &["f"]),
        ("fn f() -> Result<Box<dyn Fn() -> u8>, String> {}", &["f"]),
        ("fn f() { let x: Vec<Result<u8, String>>; } fn g() {}", &["f"]),
        ("fn f() { x.collect::<Result<Vec<_>, String>>(); }", &["f"]),
        ("struct S { reply: Result<u8, String> }", &["S"]),
        ("type Outcome<T> = Result<T, String>;", &["Outcome"]),
        ("impl FromStr for S { type Err = String; }", &["Err"]),
        ("fn f() -> Result<Map<u8, String>, Error> {}", &[]),
        ("fn f() -> io::Result<String> {}", &[]),
        ("#[cfg(test)] mod tests { fn f() -> Result<(), String> {} } fn g(r: Result<(), String>) {}", &["g"]),
    ] {
        let mut found = Vec::new();
        items_with_string_errors(source.parse().unwrap(), "", &mut found);
        assert_eq!(found, expected, "{source}");
    }
}

fn search(root: &Path, path: &Path, found: &mut BTreeSet<String>) {
    let name = path.file_name().unwrap().to_str().unwrap();
    if name == "tests" || name.ends_with("tests.rs") || is_test_module(path) {
        return;
    }
    if path.is_dir() {
        for entry in std::fs::read_dir(path).unwrap() {
            search(root, &entry.unwrap().path(), found);
        }
    } else if name.ends_with(".rs") {
        let mut items = Vec::new();
        items_with_string_errors(std::fs::read_to_string(path).unwrap().parse().unwrap(), "", &mut items);
        let file = path.strip_prefix(root).unwrap().display();
        found.extend(items.iter().map(|item| format!("{file} {item}")));
    }
}

/// Whether the folder's `mod.rs` declares this file under `#[cfg(test)]`.
fn is_test_module(path: &Path) -> bool {
    let declaration = format!("#[cfg(test)]\nmod {};", path.file_stem().unwrap().display());
    std::fs::read_to_string(path.with_file_name("mod.rs")).is_ok_and(|parent| parent.contains(&declaration))
}

/// Collects the name of the function or type around each use. `outer` is the item that contains `source`.
fn items_with_string_errors(source: TokenStream, outer: &str, found: &mut Vec<String>) {
    let trees: Vec<TokenTree> = source.into_iter().collect();
    let words: Vec<String> = trees.iter().map(word).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let (mut item, mut is_test_item) = (outer, false);
    for (at, tree) in trees.iter().enumerate() {
        match (&words[at..], tree) {
            ([attribute, ..], _)
                if *attribute == "[cfg(test)]" || attribute.starts_with("[cfg(all(test,") =>
            {
                is_test_item = true;
            }
            ([";" | "{}", ..], _) if is_test_item => is_test_item = false,
            _ if is_test_item => {}
            (["type", name @ ("Err" | "Error"), "=", "String", ..], _) => found.push((*name).to_owned()),
            (["fn" | "type" | "struct" | "enum", name, ..], _) => item = name,
            (["Result", "<", rest @ ..], _) if error_is_string(rest) => found.push(item.to_owned()),
            (_, TokenTree::Group(group)) => items_with_string_errors(group.stream(), item, found),
            _ => {}
        }
    }
}

/// A token as text without spaces. Only square brackets keep their contents, which attributes are recognized by.
fn word(tree: &TokenTree) -> String {
    match tree {
        TokenTree::Group(group) if group.delimiter() == Delimiter::Brace => "{}".to_owned(),
        TokenTree::Group(group) if group.delimiter() == Delimiter::Parenthesis => "()".to_owned(),
        _ => tree.to_string().replace(' ', ""),
    }
}

/// Whether the second of the type arguments at the start of `words` is `String`.
fn error_is_string(words: &[&str]) -> bool {
    let mut depth = 0;
    for (at, word) in words.iter().enumerate() {
        match *word {
            "<" => depth += 1,
            ">" if words[..at].ends_with(&["-"]) => {}
            ">" if depth == 0 => return false,
            ">" => depth -= 1,
            "," if depth == 0 => return matches!(words[at + 1..], ["String", ">" | ",", ..]),
            _ => {}
        }
    }
    false
}
