//! `weir dlq list`.

use super::stream::DeadLetters;
use crate::table::Table;
use crate::tail::format::{Field, Format};
use crate::terminal::{json_line, note, print, try_print};
use clap::ArgMatches;
use console::truncate_str;
use serde::Serialize;
use weir_admin::Name;
use weir_admin::dlq::{Letter, short_name};

/// A longer list is printed as several tables, so that its size is not limited by memory.
const TABLE_ROWS_MAX: usize = 1000;
const TABLE_BYTES_MAX: usize = 16 << 20;
const REASON_WIDTH: usize = 40;
const FIELDS_WIDTH: usize = 80;

#[derive(Serialize)]
struct JsonLetter {
    id: String,
    stream: Name,
    group: Name,
    source_id: String,
    deliveries: u64,
    reason: Name,
    fields: Vec<Field>,
}

pub(super) async fn run(mut letters: DeadLetters, matches: &ArgMatches) -> anyhow::Result<()> {
    let format = Format { json: matches.get_flag("json"), full: matches.get_flag("full") };
    let count = matches.get_one("count").copied().filter(|_| !matches.get_flag("all")).unwrap_or(u64::MAX);
    let mut pass = letters.start("searching").await?;
    let (mut output, mut listed, mut next) =
        (Output { format, lines: Vec::new(), rows: Vec::new(), bytes: 0 }, 0, None);
    while next.is_none()
        && let Some(page) = pass.next(&mut letters.link).await?
    {
        for letter in page {
            if listed == count {
                next = Some(letter.id);
                break;
            }
            listed += 1;
            output.add(&letter)?;
            if output.is_full() {
                pass.hide_progress();
                if !output.flush()? {
                    return Ok(());
                }
            }
        }
    }
    pass.hide_progress();
    output.flush()?;
    if let Some(next) = next {
        note(&format!("There are more: continue with --from {next}, or pass --all."));
    } else if listed == 0 {
        letters.explain_none(pass).await;
        if !output.format.json {
            print("No dead letters match.")?;
        }
    }
    Ok(())
}

/// The letters that are not printed yet, as lines of JSON or rows of a table.
struct Output {
    format: Format,
    lines: Vec<String>,
    rows: Vec<[String; 7]>,
    bytes: usize,
}

impl Output {
    fn add(&mut self, letter: &Letter) -> anyhow::Result<()> {
        let Format { json, full } = self.format;
        let name = |bytes: &[u8]| if full { Name::from(bytes) } else { short_name(bytes) };
        let (id, source_id, deliveries) =
            (letter.id.to_string(), letter.source_id.to_string(), letter.deliveries);
        let (stream, group, reason) = (name(&letter.stream), name(&letter.group), name(&letter.reason));
        if json {
            let fields = self.format.fields(&letter.fields).collect();
            let line = json_line(&JsonLetter { id, stream, group, source_id, deliveries, reason, fields })?;
            self.bytes += line.len();
            self.lines.push(line);
            return Ok(());
        }
        let cut =
            |text: &str, width| truncate_str(text, if full { usize::MAX } else { width }, "...").into_owned();
        let reason = cut(&reason.to_string(), REASON_WIDTH);
        let fields = cut(self.format.pairs(&letter.fields).trim_start(), FIELDS_WIDTH);
        let row =
            [id, stream.to_string(), group.to_string(), source_id, deliveries.to_string(), reason, fields];
        self.bytes += row.iter().map(String::len).sum::<usize>();
        self.rows.push(row);
        Ok(())
    }

    fn is_full(&self) -> bool {
        self.lines.len() + self.rows.len() >= TABLE_ROWS_MAX || self.bytes >= TABLE_BYTES_MAX
    }

    /// Returns whether the reader is still there.
    fn flush(&mut self) -> anyhow::Result<bool> {
        if !self.rows.is_empty() {
            let mut table =
                Table::new(&["ID", "STREAM", "GROUP", "SOURCE ID", ">DELIVERIES", "REASON", "FIELDS"]);
            self.rows.drain(..).for_each(|row| table.row(row));
            self.lines.push(table.to_string());
        }
        self.bytes = 0;
        Ok(self.lines.is_empty() || try_print(&std::mem::take(&mut self.lines).join("\n"))?)
    }
}
