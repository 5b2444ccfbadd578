//! Writes a hash. Its type depends on whether any field has a deadline, so the fields are spooled in a neutral form.

use super::loss::Loss;
use super::output::Output;
use super::spool::{Section, Spool};
use crate::Format;
use std::io::{self, Write};
use weir_stream::dump::types::{HASH, HASH_ENDING, HASH_ENDING_RC};
use weir_stream::dump::{put_number, put_string, put_time_ms};
use weir_stream::transfer::HashField;

/// A spooled field starts with its deadline (0 for none) and the size of the rest.
const HEAD: usize = 16;

#[derive(Default)]
pub(super) struct Hash {
    earliest_deadline_ms: Option<u64>,
}

impl Hash {
    pub(super) fn add(&mut self, field: &HashField, spool: &mut Spool) -> io::Result<()> {
        self.earliest_deadline_ms = self.earliest_deadline_ms.into_iter().chain(field.deadline_ms).min();
        spool.push(Section::Items, |out| {
            out.extend_from_slice(&field.deadline_ms.unwrap_or(0).to_le_bytes());
            out.extend_from_slice(&[0; 8]);
            let start = out.len();
            put_string(out, &field.name);
            put_string(out, &field.value);
            let size = (out.len() - start) as u64;
            out[start - 8..start].copy_from_slice(&size.to_le_bytes());
        })
    }

    pub(super) fn number(&self, format: Format) -> u8 {
        match self.earliest_deadline_ms {
            Some(_) if format.valkey => HASH_ENDING_RC,
            Some(_) if format.version >= 12 => HASH_ENDING,
            _ => HASH,
        }
    }

    pub(super) fn loss(&self, format: Format) -> Option<Loss> {
        (self.earliest_deadline_ms.is_some() && self.number(format) == HASH).then_some(Loss::FieldDeadlines)
    }

    pub(super) fn write(
        &self,
        format: Format,
        spool: &Spool,
        output: &mut Output<impl Write>,
    ) -> io::Result<()> {
        let (number, earliest_ms) = (self.number(format), self.earliest_deadline_ms.unwrap_or(0));
        if number == HASH_ENDING {
            output.put(|out| put_time_ms(out, Some(earliest_ms)))?;
        }
        output.put(|out| put_number(out, spool.count(Section::Items)))?;
        spool.replay(Section::Items, |mut rest| {
            while let Some((head, tail)) = rest.split_first_chunk::<HEAD>() {
                let head = u128::from_le_bytes(*head);
                let deadline_ms = Some(head as u64).filter(|ms| *ms > 0);
                let field;
                (field, rest) = tail.split_at((head >> 64) as usize);
                output.put(|out| {
                    if number == HASH_ENDING {
                        put_number(out, deadline_ms.map_or(0, |ms| ms - earliest_ms + 1));
                    }
                    out.extend_from_slice(field);
                    if number == HASH_ENDING_RC {
                        put_time_ms(out, deadline_ms);
                    }
                })?;
            }
            Ok(())
        })
    }
}
