//! Compares the fields that a policy names with the stream's newest entries.

use super::text::argument;
use super::{Check, Verdict, check};
use crate::doctor::facts::{Context, Group, PolicyFields};
use crate::doctor::gap::Fact;
use crate::doctor::report::Severity::{Note, Warning};
use crate::terminal::key_name;
use bytes::Bytes;
use indicatif::HumanCount;
use std::collections::BTreeSet;
use weir_admin::Name;
use weir_admin::dlq::is_callback_group;
use weir_client::Entry;
use weir_stream::delivery::Filter;

/// Longer names are not compared.
const SIMILAR_BYTES_MAX: usize = 100;
/// The most distinct names that are compared.
const CANDIDATES_MAX: usize = 1000;
/// The most values that a finding quotes.
const VALUES_SHOWN_MAX: usize = 3;

pub(super) const CHECKS: &[Check<Group>] = &[
    check("missing-key-field", "No recent entry has the KEYFIELD", missing_key_field),
    check("missing-priority-field", "No recent entry has the PRIORITYFIELD", missing_priority_field),
    check("missing-filter-field", "No recent entry has the field of the FILTER", missing_filter_field),
    check("invalid-priorities", "No recent entry has a valid priority", invalid_priorities),
    check("unmatched-filter", "No recent entry matches the FILTER", unmatched_filter),
    check(
        "unchecked-fields",
        "The stream has no entry to check the fields of a policy against",
        unchecked_fields,
    ),
];

impl Group {
    /// The recent entries that are meant for the group. If none has the filter's field, that is probably misspelled,
    /// and all entries count.
    fn recent_own(&self) -> Fact<Vec<&Entry>> {
        let recent = self.stream.recent.as_ref()?;
        let filter = self.fields.as_ref()?.filter.as_ref();
        let filter = filter.filter(|filter| recent.iter().any(|entry| value(entry, &filter.field).is_some()));
        Ok(recent.iter().filter(|entry| filter.is_none_or(|filter| matches(filter, entry))).collect())
    }

    /// Whether the stream holds only leftovers, because RETAIN-UNACKED drops the entries that pass the group's filter.
    fn has_consumed_its_matches(&self, context: &Context) -> Fact<bool> {
        let details = self.stream.details.as_ref()?;
        if self.fields.as_ref()?.filter.is_none() || !details.drops_acknowledged || details.removed == 0 {
            return Ok(false);
        }
        let mut last_deliveries = self.consumers.as_ref()?.iter().filter_map(|consumer| consumer.inactive);
        Ok(last_deliveries.any(|time| time <= context.stale_after))
    }

    /// Whether the group looks like one of the worker libraries, which name both fields even if no job has them.
    fn has_default_fields(&self) -> Fact<bool> {
        let PolicyFields { key, priority, .. } = self.fields.as_ref()?;
        if key.as_deref() != Some(b"key") || priority.as_deref() != Some(b"priority") {
            return Ok(false);
        }
        let entries = self.recent_own()?;
        Ok(entries.is_empty() || entries.iter().any(|entry| value(entry, b"data").is_some()))
    }

    /// The KEYFIELD, if entries are expected to have it.
    fn expected_key_field(&self) -> Fact<Option<&Bytes>> {
        let is_expected = self.expects_keys || !self.has_default_fields()?;
        Ok(self.fields.as_ref()?.key.as_ref().filter(|_| is_expected))
    }

    /// The PRIORITYFIELD, if entries are expected to have it.
    fn expected_priority_field(&self) -> Fact<Option<&Bytes>> {
        let is_expected = !self.has_default_fields()?;
        Ok(self.fields.as_ref()?.priority.as_ref().filter(|_| is_expected))
    }

    /// The command that sets `option` to the `similar` field, or else general advice.
    fn correction(&self, option: &str, similar: Option<&Name>) -> String {
        match similar {
            Some(name) => {
                format!(
                    "if so, run `XGROUP POLICY {} {option} {}`",
                    self.arguments(),
                    argument(name, "FIELD")
                )
            }
            None => "make the producers add the field, or correct its name with `weir policy`".to_owned(),
        }
    }
}

fn value<'a>(entry: &'a Entry, field: &[u8]) -> Option<&'a Bytes> {
    entry.fields.iter().find(|(name, _)| name == field).map(|(_, value)| value)
}

fn matches(filter: &Filter, entry: &Entry) -> bool {
    value(entry, &filter.field).is_some_and(|value| filter.matches(value))
}

/// A field that none of the sampled entries has.
struct Missing {
    evidence: String,
    similar: Option<Name>,
}

fn missing(group: &Group, field: Option<&Bytes>, context: &Context) -> Fact<Option<Missing>> {
    let Some(field) = field else { return Ok(None) };
    let entries = group.recent_own()?;
    if entries.is_empty() || entries.iter().any(|entry| value(entry, field).is_some()) {
        return Ok(None);
    }
    let filter = group.fields.as_ref()?.filter.as_ref();
    let are_leftovers = filter.is_some_and(|filter| !matches(filter, entries[0]));
    if are_leftovers && group.has_consumed_its_matches(context)? {
        return Ok(None);
    }
    let similar = most_similar(field, &entries);
    let mut evidence =
        format!("{} is in none of {} recent entries", key_name(field), HumanCount(entries.len() as u64));
    evidence.extend(similar.as_ref().map(|name| format!(" (did you mean {}?)", key_name(&name.0))));
    Ok(Some(Missing { evidence, similar }))
}

/// The field of `entries` that differs least from `wanted`, if it differs only in case, separators, a prefix, a suffix
/// or a typing error.
fn most_similar(wanted: &[u8], entries: &[&Entry]) -> Option<Name> {
    let letters = |name: &[u8]| -> String {
        String::from_utf8_lossy(name).to_lowercase().chars().filter(|c| c.is_alphanumeric()).collect()
    };
    let mut names = BTreeSet::new();
    for (name, _) in entries.iter().flat_map(|entry| &entry.fields) {
        if name.len() <= SIMILAR_BYTES_MAX && names.len() < CANDIDATES_MAX {
            names.insert(name);
        }
    }
    let wanted = letters(wanted);
    let ranked = names.into_iter().filter_map(|name| {
        let found = letters(name);
        let (edits, shorter) = (strsim::osa_distance(&wanted, &found), wanted.len().min(found.len()));
        let is_part = shorter >= 3 && (wanted.contains(&found) || found.contains(&wanted));
        (is_part || shorter > 0 && edits <= shorter / 4).then_some((edits, name))
    });
    ranked.min().map(|(_, name)| Name::from(&name[..]))
}

/// Quotes some of the distinct `values`.
fn examples<'a>(values: impl Iterator<Item = &'a Bytes>) -> String {
    let distinct = BTreeSet::from_iter(values);
    Vec::from_iter(distinct.into_iter().take(VALUES_SHOWN_MAX).map(|value| key_name(value))).join(", ")
}

fn missing_key_field(group: &Group, context: &Context) -> Verdict {
    Ok(missing(group, group.expected_key_field()?, context)?.map(|Missing { evidence, similar }| {
        let evidence = format!("{evidence}, so no order, limit or rate per key applies");
        group.case(Warning, evidence, group.correction("KEYFIELD", similar.as_ref()))
    }))
}

/// Only a note unless a similar field exists, because producers may set a priority only on their rare urgent entries.
fn missing_priority_field(group: &Group, context: &Context) -> Verdict {
    Ok(missing(group, group.expected_priority_field()?, context)?.map(|Missing { evidence, similar }| {
        let severity = if similar.is_some() { Warning } else { Note };
        let evidence = format!("{evidence}, so all have priority 3");
        group.case(severity, evidence, group.correction("PRIORITYFIELD", similar.as_ref()))
    }))
}

fn missing_filter_field(group: &Group, context: &Context) -> Verdict {
    let field = group.fields.as_ref()?.filter.as_ref().map(|filter| &filter.field);
    // The worker libraries filter by a job's name, which is optional.
    let is_optional = field.is_some_and(|field| field == "name") && group.has_default_fields()?;
    let severity = if is_optional { Note } else { Warning };
    Ok(missing(group, field, context)?.map(|Missing { evidence, .. }| {
        let remedy = format!("make the producers add the field, or {}", refilter(group));
        group.case(severity, format!("{evidence}, so the group skips them all"), remedy)
    }))
}

fn refilter(group: &Group) -> String {
    format!(
        "correct the filter with `weir policy STREAM GROUP --filter FIELD=VALUE,...`. Then `XGROUP SETID {} ID` delivers \
         the matching entries after ID, including those that the group has already finished",
        group.arguments()
    )
}

fn invalid_priorities(group: &Group, _: &Context) -> Verdict {
    let Some(field) = &group.fields.as_ref()?.priority else { return Ok(None) };
    let values = Vec::from_iter(group.recent_own()?.into_iter().filter_map(|entry| value(entry, field)));
    if values.is_empty() || values.iter().any(|value| matches!(value[..], [b'1'..=b'5'])) {
        return Ok(None);
    }
    let evidence = format!(
        "{} has only values such as {}, which all count as priority 3",
        key_name(field),
        examples(values.into_iter())
    );
    Ok(Some(group.case(
        Warning,
        evidence,
        "make the producers write one digit, from 1 (urgent) to 5".to_owned(),
    )))
}

/// A note, because a group may wait for a rare kind of entry.
fn unmatched_filter(group: &Group, context: &Context) -> Verdict {
    let Some(filter) = &group.fields.as_ref()?.filter else { return Ok(None) };
    let recent = group.stream.recent.as_ref()?;
    let values = Vec::from_iter(recent.iter().filter_map(|entry| value(entry, &filter.field)));
    if values.is_empty()
        || is_callback_group(&group.row.name.0)
        || values.iter().any(|value| filter.matches(value))
        || group.has_consumed_its_matches(context)?
    {
        return Ok(None);
    }
    let evidence = format!(
        "none of {} recent entries matches, and {} has values such as {}",
        HumanCount(recent.len() as u64),
        key_name(&filter.field),
        examples(values.into_iter())
    );
    Ok(Some(group.case(
        Note,
        evidence,
        format!("unless matching entries are just rare, {}", refilter(group)),
    )))
}

/// A note, because a drained queue is normal. It leaves out the fields that have visibly had an effect.
fn unchecked_fields(group: &Group, context: &Context) -> Verdict {
    let fields = group.fields.as_ref()?;
    if *fields == PolicyFields::default()
        || is_callback_group(&group.row.name.0)
        || !group.recent_own()?.is_empty()
    {
        return Ok(None);
    }
    // `unmatched_filter` reports this case.
    if !group.stream.recent.as_ref()?.is_empty() && !group.has_consumed_its_matches(context)? {
        return Ok(None);
    }
    let flow = group.flow.as_ref()?;
    // Only a named key stays in the index without entries, for a pause or for the window of KEYRATE.
    let has_named_keys = flow.keys > flow.paused_keys && flow.queued + group.row.pending == 0
        || group.keys.as_ref()?.iter().any(|key| key.key.is_some() && key.reason != "paused");
    let has_delivered = group.consumers.as_ref()?.iter().any(|consumer| consumer.inactive.is_some());
    let unchecked = [
        ("KEYFIELD", group.expected_key_field()?.filter(|_| !has_named_keys)),
        ("PRIORITYFIELD", group.expected_priority_field()?),
        ("FILTER", fields.filter.as_ref().filter(|_| !has_delivered).map(|filter| &filter.field)),
    ];
    let names = Vec::from_iter(
        unchecked.into_iter().filter_map(|(option, field)| Some(format!("{option} {}", key_name(field?)))),
    );
    Ok((!names.is_empty()).then(|| {
        let evidence = format!("could not check {}", names.join(", "));
        let remedy =
            "compare the spelling with what the producers write, or run the doctor again while entries wait";
        group.case(Note, evidence, remedy.to_owned())
    }))
}
