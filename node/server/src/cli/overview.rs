//! The layout of `weir --help`, which lists the commands by task.

use clap::Command;

/// Each heading with its commands, the daily ones first.
const SECTIONS: [(&str, &[&str]); 6] = [
    ("Daily commands", &["dev", "status", "doctor", "streams", "publish", "tail"]),
    ("Job commands", &["job", "pending", "find", "dlq", "give-back", "ack", "timers"]),
    ("Queue commands", &["group", "policy", "consumers", "keys", "pause", "resume", "retention"]),
    ("Cluster commands", &["start", "init", "node", "rebalance", "slots", "upgrade"]),
    ("Data commands", &["backup", "standby", "import", "export", "verify", "recover"]),
    ("Setup commands", &["config", "size", "completions", "man"]),
];

/// Replaces the list of commands in the help of `root`, because clap has no headings for subcommands.
pub(super) fn with_sections(root: Command) -> Command {
    let (header, literal) = (*root.get_styles().get_header(), *root.get_styles().get_literal());
    let width = root.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or(0);
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in SECTIONS {
        template += &format!("\n{header}{heading}:{header:#}\n");
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let (name, about) = (command.get_name(), command.get_about().unwrap_or_default());
            template += &format!("  {literal}{name:width$}{literal:#}  {about}\n");
        }
    }
    root.help_template(format!("{template}\n{header}Options:{header:#}\n{{options}}{{after-help}}"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_command_is_listed_once() {
        let mut root = crate::cli::flags::command();
        let help = root.render_help().to_string();
        for name in root.get_subcommands().map(clap::Command::get_name) {
            assert_eq!(help.matches(&format!("\n  {name} ")).count(), 1, "{name} in:\n{help}");
        }
    }
}
