//! Uploads the users, the functions and the list of shards when they change.

use crate::context::{Context, Metrics, promptly};
use crate::progress::Board;
use weir_backup::Error;
use weir_backup::archive::Writer;
use weir_backup::backup::Catalog;
use weir_cluster::ShardId;
use weir_cluster::map::ClusterMap;
use weir_env::time::{Duration, sleep};

const POLL: Duration = Duration::from_millis(200);
const RETRY: Duration = Duration::from_secs(2);

/// What has been uploaded.
#[derive(Default)]
pub(crate) struct Uploaded {
    /// The versions of the users and the functions.
    catalog: Option<(u64, u64)>,
    shards: Vec<ShardId>,
}

impl Uploaded {
    fn of(map: &ClusterMap) -> Uploaded {
        let catalog = Some((map.users.version(), map.functions.version()));
        Uploaded { catalog, shards: map.shards.iter().map(|shard| shard.id).collect() }
    }

    /// Uploads what has changed.
    pub(crate) async fn update(&mut self, context: &Context, writer: &Writer) -> Result<(), Error> {
        let (map, now_ms) = (context.topology.map(), context.clock.log_now_ms());
        let current = Uploaded::of(&map);
        if self.catalog != current.catalog {
            writer.put_catalog(now_ms, &catalog(&map, context.users.required())).await?;
            self.catalog = current.catalog;
        }
        if self.shards != current.shards {
            let shards = current.shards.iter().map(|shard| shard.0).collect();
            promptly(writer.store(), writer.put_shards(now_ms, &shards, map.next_shard().0)).await?;
            self.shards = current.shards;
        }
        Ok(())
    }
}

fn catalog(map: &ClusterMap, requirepass: Option<&str>) -> Catalog {
    let users = map.users.list(requirepass).into_iter();
    Catalog {
        users: users.map(|(name, user)| (name, user.describe())).collect(),
        libraries: map
            .functions
            .libraries()
            .iter()
            .map(|(name, library)| (name.clone(), library.text.clone()))
            .collect(),
    }
}

/// Runs while this node leads the meta group in `term`.
pub(crate) async fn run(context: &Context, board: &Board, metrics: &Metrics, url: &str, term: u64) {
    let mut uploaded = Uploaded::default();
    loop {
        sleep(POLL).await;
        let current = Uploaded::of(&context.topology.map());
        if (current.catalog, &current.shards) == (uploaded.catalog, &uploaded.shards) {
            continue;
        }
        // A deposed leader would store old users under a new time.
        let Ok(index) = context.meta.read_index().await else { continue };
        context.meta.applied().reached(index).await;
        let result = async { uploaded.update(context, &context.open(url).await?).await }.await;
        let error = result.err().map(|error| error.to_string());
        let previous = board.update(None, term, |progress| progress.log_error.clone_from(&error));
        if let Some(error) = error {
            metrics.failures.inc();
            if previous.log_error.is_none() {
                tracing::warn!(error, "cannot archive the users, functions and list of shards; retrying");
            }
            sleep(RETRY).await;
        }
    }
}
