//! Builds the CLI page from the help texts, with the options and lists that many commands share given only once.

use super::{check_page, stdout};
use std::collections::BTreeMap;
use std::path::Path;
use weir_harness::process::{sim_binary, weir_binary};

const INTRO: &str = "# Command-line reference

<!-- Generated from `--help` by `just reference`. Do not edit. -->

[`weir`](#weir) is the server and [`weir-sim`](#weir-sim) is the [simulator](../internals/simulation.md).

## Common options

Every command takes `--help`. The section of a command says which of these options it takes too.
";

/// An option is common if this many commands describe it in the same words.
const COMMON_USES_MIN: usize = 9;
/// A shorter list of values is repeated.
const SHARED_LIST_LINES_MIN: usize = 10;
const CONNECTION: &str = "Connection";
const VALUES: &str = "Possible values:";
/// clap indents the description of an option at least this far.
const DESCRIPTION_INDENT: &str = "          ";

/// The help of one command.
struct Help {
    command: Vec<String>,
    parts: Vec<Part>,
}

/// A heading, a line, an option with its description, or a list of values, with the blank lines after it.
struct Part {
    section: String,
    text: String,
}

#[test]
fn the_cli_page_matches_the_help_texts() {
    let weir = weir_binary().expect("weir");
    let config = stdout(&weir, &["config"]);
    let setting_sections: Vec<&str> = config
        .lines()
        .filter_map(|line| line.strip_prefix("#[ ")?.trim_end_matches(" ]").split(':').next())
        .collect();
    let mut helps = read_helps(&weir, &["weir"]);
    helps.extend(read_helps(&sim_binary().expect("weir-sim"), &["weir-sim"]));

    let common = common_options(&helps);
    let mut page = INTRO.to_owned() + &render_common(&common);
    let mut lists = BTreeMap::new();
    for help in &helps {
        page += &help.render(&common, &setting_sections, &mut lists);
    }
    check_page("cli.md", &page);
}

/// The helps of `command` and its subcommands, depth first.
fn read_helps(program: &Path, command: &[&str]) -> Vec<Help> {
    let parts = split(&stdout(program, &[&command[1..], &["--help"]].concat()));
    let subcommands: Vec<Help> = parts
        .iter()
        .filter(|part| part.section == "Commands" || part.section.ends_with(" commands"))
        .filter_map(|part| part.text.strip_prefix("  ")?.split(' ').next())
        .filter(|name| !["", "help"].contains(name))
        .flat_map(|name| read_helps(program, &[command, &[name]].concat()))
        .collect();
    let command = command.iter().map(|word| (*word).to_owned()).collect();
    [Help { command, parts }].into_iter().chain(subcommands).collect()
}

fn split(help: &str) -> Vec<Part> {
    let (mut parts, mut section) = (Vec::<Part>::new(), "");
    for line in help.lines().map(str::trim_end) {
        let continues = line.is_empty() || line.starts_with(DESCRIPTION_INDENT) && line.trim() != VALUES;
        if !continues && !line.starts_with(' ') {
            section = line.trim_end_matches(':');
        }
        match parts.last_mut() {
            Some(part) if continues => part.text += &format!("{line}\n"),
            _ => parts.push(Part { section: section.to_owned(), text: format!("{line}\n") }),
        }
    }
    parts
}

/// In the order of their first use.
fn common_options(helps: &[Help]) -> Vec<&Part> {
    let options = || helps.iter().flat_map(|help| &help.parts).filter(|part| part.flag().is_some());
    let mut uses = BTreeMap::new();
    for option in options() {
        *uses.entry(option.words()).or_insert(0) += 1;
    }
    options().filter(|option| uses.remove(&option.words()).is_some_and(|n| n >= COMMON_USES_MIN)).collect()
}

fn render_common(common: &[&Part]) -> String {
    let table = |connection: bool| {
        let options = common.iter().filter(|option| (option.section == CONNECTION) == connection);
        let rows = options.filter(|option| option.flag() != Some("--help")).map(|option| {
            let (usage, description) = option.text.trim().split_once("  ").expect("a description");
            format!("| `{}` | {} |\n", usage.trim(), words(description).replace('|', "\\|"))
        });
        format!("\n| Option | Description |\n|---|---|\n{}", rows.collect::<String>())
    };
    format!("{}\nThe *connection options* say how to reach a cluster:\n{}", table(false), table(true))
}

impl Help {
    /// Links replace the common options and the settings. `lists` has the command that first showed each list of values.
    fn render(&self, common: &[&Part], settings: &[&str], lists: &mut BTreeMap<String, String>) -> String {
        let name = self.command.join(" ");
        let is_common = |part: &Part| common.iter().any(|option| option.words() == part.words());
        let is_setting = |part: &Part| settings.contains(&part.section.as_str());
        let mut text = String::new();
        for section in self.parts.chunk_by(|first, second| first.section == second.section) {
            let own: Vec<&Part> = section.iter().filter(|part| !is_common(part)).collect();
            let only_heading_is_left = own.len() == 1 && section.len() > 1;
            if only_heading_is_left || is_setting(&section[0]) {
                continue;
            }
            text.extend(own.iter().map(|part| part.text_or_pointer(&name, lists)));
            if section.last().is_some_and(is_common) && !text.ends_with("\n\n") {
                text.push('\n');
            }
        }

        let (connection, others): (Vec<&Part>, Vec<&Part>) =
            self.parts.iter().filter(|part| is_common(part)).partition(|part| part.section == CONNECTION);
        let flags = others.iter().filter_map(|part| part.flag()).filter(|flag| *flag != "--help");
        let mut names: Vec<String> = flags.map(|flag| format!("`{flag}`")).collect();
        names.extend(connection.first().map(|_| "connection options".to_owned()));

        let level = "#".repeat(self.command.len());
        let mut page = format!("\n#{level} {name}\n\n```text\n{}\n```\n", text.trim_end());
        if !names.is_empty() {
            page += &format!("\n[Also takes](#common-options): {}.\n", names.join(", "));
        }
        if self.parts.iter().any(is_setting) {
            page += "\nThis command also accepts [settings](settings.md) as flags, such as `--port` and `--dir`.\n";
        }
        page
    }
}

impl Part {
    /// The long name, if this is an option.
    fn flag(&self) -> Option<&str> {
        let is_option = self.text.starts_with("  -") || self.text.starts_with("      --");
        self.text.split_whitespace().take(2).find(|word| is_option && word.starts_with("--"))
    }

    fn words(&self) -> String {
        words(&self.text)
    }

    fn text_or_pointer(&self, command: &str, lists: &mut BTreeMap<String, String>) -> String {
        let (list, rest) =
            self.text.split_at(self.text.find("\n\n").unwrap_or_else(|| self.text.trim_end().len()));
        if list.trim_start().starts_with(VALUES) && list.lines().count() >= SHARED_LIST_LINES_MIN {
            let first = lists.entry(words(list)).or_insert_with(|| command.to_owned());
            if first != command {
                return format!("{DESCRIPTION_INDENT}{VALUES} as for {first}{rest}");
            }
        }
        self.text.clone()
    }
}

/// The text on one line, without its alignment.
fn words(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
