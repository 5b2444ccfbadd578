//! Commands as text, pipelines, and access to replies.

use std::time::Duration;
use weir_harness::connection::{Connection, show};
use weir_harness::process::Cluster;
use weir_resp::{Value, encode_command};

const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) type Command = Vec<Vec<u8>>;

/// The lines of a data file, without comments.
pub(crate) fn lines(file: &str) -> impl Iterator<Item = &str> {
    file.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// Splits at spaces outside double quotes. `\n` is a newline, and a word that starts with `0x` is binary.
pub(crate) fn command(text: &str) -> Command {
    let word = |word: &str| match word.strip_prefix("0x") {
        Some(hex) => {
            (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
        }
        None => word.as_bytes().to_vec(),
    };
    let words = |(at, part): (usize, &str)| match at % 2 {
        0 => part.split_ascii_whitespace().map(word).collect(),
        _ => vec![part.replace("\\n", "\n").into_bytes()],
    };
    text.split('"').enumerate().flat_map(words).collect()
}

/// Commands that are separated by `;`.
pub(crate) fn commands(text: &str) -> Vec<Command> {
    text.split(';').map(command).filter(|words| !words.is_empty()).collect()
}

/// Sends all commands in one write, and returns their replies.
pub(crate) async fn pipeline(connection: &mut Connection, commands: &[Command]) -> Vec<Value> {
    let (mut bytes, mut replies) = (Vec::new(), Vec::new());
    commands.iter().for_each(|command| encode_command(command, &mut bytes));
    connection.send_raw(&bytes).await.unwrap();
    for command in commands {
        match tokio::time::timeout(TIMEOUT, connection.receive()).await {
            Ok(Ok(reply)) => replies.push(reply),
            failure => panic!("{:.200}: {failure:?}", String::from_utf8_lossy(&command.join(&b' '))),
        }
    }
    replies
}

/// Runs commands that must succeed, and returns their replies.
pub(crate) async fn execute(connection: &mut Connection, commands: &[Command]) -> Vec<Value> {
    let replies = pipeline(connection, commands).await;
    for (command, reply) in commands.iter().zip(&replies) {
        assert!(!is_error(reply), "{:.200}: {}", String::from_utf8_lossy(&command.join(&b' ')), show(reply));
    }
    replies
}

/// As [`execute`], from text.
pub(crate) async fn write(connection: &mut Connection, text: &str) {
    execute(connection, &commands(text)).await;
}

/// An XADD with a value of this size.
pub(crate) fn large_entry(key: &str, bytes: usize) -> Command {
    let mut xadd = command(&format!("XADD {key} 1-* f"));
    xadd.push(vec![b'x'; bytes]);
    xadd
}

pub(crate) async fn plain(cluster: &Cluster, node: usize, database: u8) -> Connection {
    let address = format!("127.0.0.1:{}", cluster.plain_port(node));
    let mut connection = Connection::open(&address, TIMEOUT).await.unwrap();
    write(&mut connection, &format!("SELECT {database}")).await;
    connection
}

pub(crate) fn is_error(reply: &Value) -> bool {
    matches!(reply, Value::Error(_))
}

/// A value in an array of alternating names and values.
pub(crate) fn field<'a>(reply: &'a Value, name: &str) -> Option<&'a Value> {
    let mut pairs = reply.items().as_chunks::<2>().0.iter();
    pairs.find(|pair| pair[0].bytes().is_some_and(|found| found == name)).map(|pair| &pair[1])
}

/// Reads a file of this test's directory.
pub(crate) fn data_file(name: &str) -> String {
    let path = format!("{}/tests/equivalence/{name}", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"))
}
