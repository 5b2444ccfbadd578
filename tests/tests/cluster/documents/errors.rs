//! The index of error replies must agree with the server.

use super::markdown::{files, read, root};
use std::collections::BTreeSet;
use weir_harness::testing::{ask, connect, start};

const INDEX: &str = "docs/errors.md";
/// Files and folders under `node` whose strings are not error replies.
const NOT_REPLIES: [&str; 4] = ["cli", "rdb", "env", "table"];
/// Words in capitals that start other strings, such as log messages. Command names need no entry.
const NOT_CODES: [&str; 8] = ["ANYONE", "BACKOFF", "BCAST", "LAST", "POSIX", "STILL", "TLS", "WAL"];

/// The start of each reply in the first column of the index.
fn documented() -> Vec<String> {
    let page = read(INDEX);
    let cells = page.lines().filter_map(|line| line.strip_prefix("| ")?.split(" | ").next());
    cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).map(str::to_owned).collect()
}

/// The words in capitals that start a string of several words in the server's source, outside its tests.
fn leading_words() -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for file in files(&root().join("node"), ".rs") {
        let path = file.strip_prefix(root()).expect("a path in the workspace").to_string_lossy();
        if path.contains("test") || path.split(['/', '.']).any(|part| NOT_REPLIES.contains(&part)) {
            continue;
        }
        let source = read(&file);
        let lines = source.lines().take_while(|line| !line.ends_with("mod tests {"));
        let strings =
            lines.filter(|line| !line.trim().starts_with("//")).flat_map(|line| line.split('"').skip(1));
        // Brackets mark the syntax lines of HELP replies.
        let words = strings
            .filter(|text| !text.contains(['<', '[']))
            .filter_map(|text| Some(text.trim_start_matches('-').split_once(' ')?.0));
        let is_code = |word: &&str| word.len() >= 3 && word.bytes().all(|byte| byte.is_ascii_uppercase());
        found.extend(words.filter(is_code).map(str::to_owned));
    }
    found
}

#[test]
fn the_index_has_exactly_the_error_codes_of_the_server() {
    let mut words = leading_words();
    let replies = documented();
    for code in replies.iter().filter_map(|reply| reply.split(' ').next()).collect::<BTreeSet<_>>() {
        assert!(words.remove(code), "{INDEX} lists {code}, which the server does not send");
    }
    for word in read("docs/reference/commands.md").split([' ', '`']).chain(NOT_CODES) {
        words.remove(word);
    }
    assert!(words.is_empty(), "add {words:?} to {INDEX}, or to NOT_CODES if they are not error codes");
}

#[tokio::test]
async fn common_mistakes_get_the_replies_in_the_index() {
    let cluster = start(1, "").await;
    let mut connection = connect(&cluster, 0).await;
    assert_eq!(ask(&mut connection, "XGROUP CREATE s g 0 MKSTREAM").await, "OK");
    assert_eq!(ask(&mut connection, "CONFIG SET maxmemory 1").await, "OK");
    let documented = documented();
    for (command, error) in [
        ("XADD s * a 1", "OOM command not allowed"),
        ("MGET a b", "CROSSSLOT"),
        ("GET s", "WRONGTYPE"),
        ("XPENDING s other", "NOGROUP"),
        ("SELECT 1", "ERR SELECT is not allowed in cluster mode"),
        ("GEOPOS s", "ERR unknown command"),
        ("SCRIPT KILL", "NOTBUSY"),
        ("HELLO 4", "NOPROTO"),
        ("AUTH nobody password", "WRONGPASS"),
    ] {
        let reply = ask(&mut connection, command).await;
        assert!(reply.contains(error), "{command}: {reply}");
        assert!(documented.iter().any(|row| row == error), "{INDEX} lacks {error}");
    }
}
