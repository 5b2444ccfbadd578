//! Looks functions up by name.

use crate::source::Source;
use std::collections::BTreeMap;
use std::sync::Arc;
use weir_cluster::functions::{Functions, NO_WRITES};

/// All functions by their names in lower case, ready to be called.
#[derive(Default)]
pub(crate) struct Index {
    version: u64,
    by_name: BTreeMap<String, Arc<Source>>,
}

impl Index {
    /// Finds a function by its name, ignoring case.
    pub(crate) fn find(&mut self, name: &[u8], functions: &Functions) -> Option<Arc<Source>> {
        if self.version != functions.version() {
            *self = Index::of(functions);
        }
        let name = std::str::from_utf8(name).ok()?.to_ascii_lowercase();
        self.by_name.get(&name).cloned()
    }

    fn of(functions: &Functions) -> Index {
        let all = functions.libraries().values().flat_map(|library| {
            let sha = crate::source::sha1_hex(&library.text);
            library.functions.iter().map(move |function| {
                let no_writes = function.flags().any(|flag| flag == NO_WRITES);
                let source = Source {
                    sha: sha.clone(),
                    text: library.text.clone(),
                    no_writes,
                    function: Some(function.name.clone()),
                    flags: Some(function.flags().collect()),
                };
                (function.name.to_ascii_lowercase(), Arc::new(source))
            })
        });
        Index { version: functions.version(), by_name: all.collect() }
    }
}
