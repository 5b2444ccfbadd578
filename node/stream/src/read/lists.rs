//! The read commands for lists.

use crate::command::{Key, ListQuery};
use crate::machine::Machine;
use crate::reply::{Refusal, Reply, ReplyMeter, int};
use crate::values::List;
use alloc::boxed::Box;

impl Machine {
    pub(crate) fn read_list(
        &self,
        key: &Key,
        query: &ListQuery,
        meter: &ReplyMeter,
    ) -> Result<Reply, Refusal> {
        let list = self.keyspace.collection::<List>(key)?.unwrap_or_default();
        Ok(match query {
            ListQuery::Range { start, end } => {
                let range = list.range(*start, *end);
                let elements = list.elements.iter_from(range.start).take((range.end - range.start) as usize);
                Reply::Array(meter.bulks(elements))
            }
            ListQuery::Length => int(list.elements.len()),
            ListQuery::Index { index } => {
                let element = list.place(*index).and_then(|at| list.elements.iter_from(at).next());
                element.and_then(|element| meter.bulk(element)).unwrap_or(Reply::NilBulk)
            }
            ListQuery::Position { element, rank, count, compared_max } => {
                let last = list.elements.len().saturating_sub(1);
                let elements: Box<dyn Iterator<Item = (u64, &[u8])>> = match *rank < 0 {
                    true => Box::new((0..=last).rev().zip(list.elements.iter_back())),
                    false => Box::new((0..).zip(list.elements.iter_from(0))),
                };
                let all = |most: u64| if most == 0 { usize::MAX } else { most as usize };
                let equal = elements.take(all(*compared_max)).filter(|(_, here)| here == element);
                let mut places =
                    equal.skip((rank.unsigned_abs() as usize).saturating_sub(1)).map(|(place, _)| int(place));
                match count {
                    None => places.next().unwrap_or(Reply::NilBulk),
                    Some(count) => Reply::Array(places.take(all(*count)).collect()),
                }
            }
        })
    }
}
