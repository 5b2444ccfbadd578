//! `weir dlq list`.

use super::stream::DeadLetters;
use crate::table::Table;
use crate::tail::format::{Field, Format};
use crate::terminal::{first_line, json_line, note, print, try_print};
use clap::ArgMatches;
use console::truncate_str;
use serde::Serialize;
use weir_admin::Name;
use weir_admin::dlq::{Letter, short_name};

/// A longer list is printed as several tables, so that its size is not limited by memory.
const TABLE_ROWS_MAX: usize = 1000;
const TABLE_BYTES_MAX: usize = 16 << 20;
const REASON_WIDTH: usize = 60;
const FIELDS_WIDTH: usize = 80;

#[derive(Serialize)]
struct JsonLetter {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<Name>,
    #[serde(skip_serializing_if = "Option::is_none")]
    db: Option<u8>,
    id: String,
    stream: Name,
    group: Name,
    source_id: String,
    deliveries: u64,
    reason: Name,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<Name>,
    fields: Vec<Field>,
}

/// Returns the number of letters listed.
pub(super) async fn run(letters: &mut DeadLetters, matches: &ArgMatches) -> anyhow::Result<u64> {
    let place = (!matches.contains_id("key")).then(|| (Name::from(&letters.key[..]), letters.database));
    let format = Format { json: matches.get_flag("json"), full: matches.get_flag("full") };
    let count = matches.get_one("count").copied().filter(|_| !matches.get_flag("all")).unwrap_or(u64::MAX);
    let mut pass = letters.start("searching").await?;
    let (mut output, mut listed, mut next) =
        (Output { format, place, lines: Vec::new(), rows: Vec::new(), bytes: 0 }, 0, None);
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
                    return Ok(listed);
                }
            }
        }
    }
    pass.hide_progress();
    output.flush()?;
    if let Some(next) = next {
        note(&format!("There are more: continue with --from {next}, or pass --all."));
    } else if listed == 0 && output.place.is_none() {
        letters.explain_none(pass).await?;
        if !output.format.json {
            print("No dead letters match.")?;
        }
    }
    Ok(listed)
}

/// The letters that are not printed yet, as lines of JSON or rows of a table.
struct Output {
    format: Format,
    /// The dead-letter stream and its database, if several are listed.
    place: Option<(Name, u8)>,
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
        let error = letter.error().map(|text| name(text));
        if json {
            let fields = self.format.fields(letter.payload()).collect();
            let (key, db) = self.place.clone().unzip();
            let line = json_line(&JsonLetter {
                key,
                db,
                id,
                stream,
                group,
                source_id,
                deliveries,
                reason,
                error,
                fields,
            })?;
            self.bytes += line.len();
            self.lines.push(line);
            return Ok(());
        }
        let cut =
            |text: &str, width| truncate_str(text, if full { usize::MAX } else { width }, "...").into_owned();
        let line = |text: &[u8]| if full { name(text).to_string() } else { first_line(text) };
        let parts = [Some(&letter.reason), letter.error()].into_iter().flatten();
        let reason = cut(&Vec::from_iter(parts.map(|part| line(part))).join(": "), REASON_WIDTH);
        let fields = cut(self.format.pairs(letter.payload()).trim_start(), FIELDS_WIDTH);
        let row = [
            crate::times::with_time(&id),
            stream.to_string(),
            group.to_string(),
            source_id,
            deliveries.to_string(),
            reason,
            fields,
        ];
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
            self.lines.push(match &self.place {
                Some((key, db)) => format!("{key} in database {db}:\n{table}\n"),
                None => table.to_string(),
            });
        }
        self.bytes = 0;
        Ok(self.lines.is_empty() || try_print(&std::mem::take(&mut self.lines).join("\n"))?)
    }
}
