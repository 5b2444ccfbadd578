//! Reads the subset of Markdown that this repository uses.

use anyhow::{Context, Result};
use std::path::{Path, PathBuf};

pub(super) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace")
}

pub(super) fn read(path: impl AsRef<Path>) -> String {
    let path = root().join(path);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// All files under `directory` whose names end in `suffix`, except in build output and installed packages.
pub(super) fn files(directory: &Path, suffix: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).expect("a directory") {
        let entry = entry.expect("a directory entry");
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
        let foreign = name.starts_with('.')
            || ["target", "node_modules"].contains(&name.as_str())
            || path.join("CACHEDIR.TAG").exists();
        if entry.file_type().expect("a file type").is_dir() && !foreign {
            found.extend(files(&path, suffix));
        } else if name.ends_with(suffix) {
            found.push(path);
        }
    }
    found
}

pub(super) struct Page {
    /// Everything outside fenced blocks.
    pub(super) prose: String,
    pub(super) fences: Vec<Fence>,
}

pub(super) struct Fence {
    pub(super) language: String,
    pub(super) text: String,
}

impl Page {
    pub(super) fn parse(text: &str) -> Result<Page> {
        let mut page = Page { prose: String::new(), fences: Vec::new() };
        let mut lines = text.lines();
        while let Some(line) = lines.next() {
            let Some(language) = line.trim_start().strip_prefix("```") else {
                page.prose.extend([line, "\n"]);
                continue;
            };
            let mut text = String::new();
            loop {
                let line = lines.next().context("a fenced block is not closed")?;
                if line.trim() == "```" {
                    break;
                }
                text.extend([line, "\n"]);
            }
            page.fences.push(Fence { language: language.to_owned(), text });
        }
        Ok(page)
    }

    /// Inline code spans and the lines of code blocks.
    pub(super) fn code(&self) -> impl Iterator<Item = &str> {
        let spans = self.prose.split("\n\n").flat_map(|paragraph| paragraph.split('`').skip(1).step_by(2));
        let indented = self.prose.lines().filter_map(|line| line.strip_prefix("    "));
        spans.chain(indented).chain(self.fences.iter().flat_map(|fence| fence.text.lines()))
    }

    /// The targets of inline links.
    pub(super) fn links(&self) -> impl Iterator<Item = &str> {
        self.prose.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0))
    }

    /// The anchors that GitHub generates for the headings.
    pub(super) fn anchors(&self) -> impl Iterator<Item = String> {
        self.prose.lines().filter(|line| line.starts_with('#')).map(|heading| {
            let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
            title.chars().filter(|&c| c.is_alphanumeric() || c == '-' || c == '_').collect()
        })
    }
}
