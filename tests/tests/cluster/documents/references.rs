//! Links, repository paths and `just` recipes in Markdown files must exist.

use super::markdown::{Page, files, read, root};
use std::path::Path;

/// In code, a word with one of these prefixes is a path from the repository root.
const SOURCE_DIRECTORIES: [&str; 9] =
    ["node/", "client/", "sim/", "tests/", "ops/", "docs/", ".ci/", ".cargo/", ".config/"];

#[test]
fn every_link_has_a_target() {
    assert_none_missing(broken_links);
}

/// Released alerts, messages, help texts and packages name these pages and sections.
#[test]
fn released_links_resolve() {
    let released = "clients.md clocks.md#a-refused-step console.md#api containers.md dependencies.md deployment.md \
                    disk.md failures.md#checksum-alarm guarantees.md import.md limits.md monitoring.md pitfalls.md \
                    runbooks.md security.md#enable-tls timeouts.md upgrades.md";
    let page = Page::parse(&format!("[]({})", released.replace(' ', ") []("))).unwrap();
    assert_eq!(broken_links(&root().join("docs/README.md"), &page), [""; 0]);
}

#[test]
fn every_path_exists() {
    assert_none_missing(|_, page| missing_paths(page));
}

#[test]
fn every_recipe_exists() {
    assert_none_missing(|_, page| missing_recipes(page));
}

#[test]
fn missing_references_are_reported() {
    let text = "[a](README.md#limits) [b](README.md#gone) [c](gone.md) `ops/ci` `ops/gone --flag`\n\
                ```sh\njust lint && just gone\njust drill keys\njust bench standby\n```";
    let page = Page::parse(text).unwrap();
    assert_eq!(broken_links(&root().join("page.md"), &page), ["README.md#gone", "gone.md"]);
    assert_eq!(missing_paths(&page), ["ops/gone"]);
    assert_eq!(missing_recipes(&page), ["just gone", "just bench standby"]);
}

fn assert_none_missing(check: impl Fn(&Path, &Page) -> Vec<String>) {
    let files = files(root(), ".md");
    assert!(files.contains(&root().join(super::DEPLOYMENT)), "found only {files:?}");
    let mut missing = Vec::new();
    for file in files {
        missing.extend(check(&file, &load(&file)).iter().map(|name| format!("{}: {name}", file.display())));
    }
    assert!(missing.is_empty(), "these do not exist:\n{}", missing.join("\n"));
}

fn load(file: &Path) -> Page {
    Page::parse(&read(file)).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

fn broken_links(file: &Path, page: &Page) -> Vec<String> {
    let resolves = |link: &str| {
        let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
        let target = if path.is_empty() { file.to_owned() } else { file.with_file_name(path) };
        target.exists() && (anchor.is_empty() || load(&target).anchors().any(|found| found == anchor))
    };
    page.links().filter(|link| !link.contains("://") && !resolves(link)).map(str::to_owned).collect()
}

fn missing_paths(page: &Page) -> Vec<String> {
    page.code()
        .flat_map(|code| code.split(|c: char| c.is_whitespace() || ":,;()`\"'#".contains(c)))
        .filter(|word| SOURCE_DIRECTORIES.iter().any(|directory| word.starts_with(directory)))
        .filter(|word| {
            // A pattern is checked up to its first wildcard.
            let literal =
                word.trim_end_matches('.').split('/').take_while(|part| !part.contains(['*', '{', '<']));
            !literal.fold(root().to_owned(), |path, part| path.join(part)).exists()
        })
        .map(str::to_owned)
        .collect()
}

fn missing_recipes(page: &Page) -> Vec<String> {
    let (justfile, tasks) = (read("justfile"), read("ops/lib/tasks.py"));
    let (drills, benchmarks) = tasks.split_once("\nBENCHMARKS =").expect("the benchmarks follow the drills");
    let is_name = |word: &str| word.starts_with(char::is_lowercase);
    let has_recipe = |recipe: &str| {
        justfile.lines().filter_map(|line| line.strip_prefix(recipe)).any(|rest| rest.starts_with([':', ' ']))
    };
    let exists = |words: &[&str]| match *words {
        ["just", "drill", name, ..] if is_name(name) => drills.contains(&format!("Task(\"{name}\"")),
        ["just", "bench", name, ..] if is_name(name) => benchmarks.contains(&format!("Task(\"{name}\"")),
        ["just", recipe, ..] if is_name(recipe) => has_recipe(recipe),
        _ => true,
    };
    let mut missing = Vec::new();
    for line in page.code().flat_map(str::lines) {
        let words: Vec<&str> = line.split_whitespace().collect();
        let commands = (0..words.len()).map(|start| &words[start..words.len().min(start + 3)]);
        missing.extend(commands.filter(|command| !exists(command)).map(|command| command.join(" ")));
    }
    missing
}
