//! A strict parser of the Prometheus text format. Prometheus itself tolerates most of what this rejects.

use std::collections::{BTreeMap, BTreeSet};
use weir_harness::process::Cluster;
use weir_harness::testing::http_get;

pub(super) struct Sample {
    pub(super) name: String,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) value: f64,
}

pub(crate) struct Page {
    pub(super) text: String,
    pub(super) samples: Vec<Sample>,
}

impl Page {
    pub(crate) async fn scrape(cluster: &Cluster, node: usize) -> Page {
        let (_, text) = http_get(cluster.port(node) + 20_000, "/metrics").await;
        Page { samples: parse(&text).unwrap_or_else(|error| panic!("{error}")), text }
    }

    /// The samples of `name` that have all these labels. As in PromQL, an empty value matches a missing label.
    pub(super) fn select(&self, name: &str, labels: &[(&str, &str)]) -> Vec<&Sample> {
        let matches = |sample: &&Sample| {
            sample.name == name && labels.iter().all(|(label, value)| sample.label(label) == *value)
        };
        self.samples.iter().filter(matches).collect()
    }

    #[track_caller]
    pub(crate) fn value(&self, name: &str, labels: &[(&str, &str)]) -> f64 {
        match self.select(name, labels)[..] {
            [sample] => sample.value,
            ref all => panic!("{} samples of {name} {labels:?}", all.len()),
        }
    }
}

impl Sample {
    pub(super) fn label(&self, name: &str) -> &str {
        self.labels.get(name).map_or("", String::as_str)
    }
}

fn parse(text: &str) -> Result<Vec<Sample>, String> {
    let (mut families, mut series, mut samples) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    let (mut family, mut kind) = ("", "");
    for line in text.strip_suffix('\n').ok_or("no final line feed")?.split('\n') {
        let error = |why: &str| format!("{why}: {line}");
        if let Some((name, _)) = line.strip_prefix("# HELP ").and_then(|rest| rest.split_once(' ')) {
            (family, kind) = (name, "");
            if !families.insert(name) {
                return Err(error("repeated family"));
            }
        } else if let Some(rest) = line.strip_prefix(&format!("# TYPE {family} ")) {
            kind = rest;
        } else {
            let sample = parse_sample(line).ok_or_else(|| error("malformed line"))?;
            match (kind, sample.name.strip_prefix(family)) {
                ("gauge" | "counter", Some("")) | ("histogram", Some("_bucket" | "_sum" | "_count")) => {}
                _ => return Err(error("sample outside its family")),
            }
            if !series.insert((sample.name.clone(), sample.labels.clone())) {
                return Err(error("duplicate series"));
            }
            samples.push(sample);
        }
    }
    Ok(samples)
}

fn parse_sample(line: &str) -> Option<Sample> {
    let (series, value) = line.rsplit_once(' ')?;
    let (name, mut rest) = series.split_once('{').unwrap_or((series, ""));
    let mut labels = BTreeMap::new();
    while !rest.is_empty() {
        let (label, quoted) = rest.split_once("=\"")?;
        let (mut chars, mut text) = (quoted.chars(), String::new());
        loop {
            text.push(match chars.next()? {
                '"' => break,
                '\\' => match chars.next()? {
                    'n' => '\n',
                    escaped @ ('\\' | '"') => escaped,
                    _ => return None,
                },
                other => other,
            });
        }
        rest = if chars.as_str() == "}" { "" } else { chars.as_str().strip_prefix(',')? };
        if labels.insert(label.to_owned(), text).is_some() {
            return None;
        }
    }
    labels.retain(|_, value| !value.is_empty());
    Some(Sample { name: name.to_owned(), labels, value: value.parse().ok()? })
}

#[test]
fn the_parser_rejects_broken_pages() {
    let head = "# HELP a A.\n# TYPE a gauge\na{k=\"1\"} 1\n";
    assert!(parse(head).is_ok());
    for (tail, expected) in [
        ("a{k=\"1\",empty=\"\"} 2\n", "duplicate series"),
        ("# HELP b B.\n# TYPE b gauge\nb 1\na{k=\"2\"} 1\n", "sample outside its family"),
        ("# HELP a A.\n", "repeated family"),
        ("a{k=\"\\xff\"} 1\n", "malformed line"),
    ] {
        assert!(parse(&format!("{head}{tail}")).is_err_and(|error| error.starts_with(expected)), "{tail}");
    }
}
