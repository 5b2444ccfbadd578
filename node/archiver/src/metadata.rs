//! Uploads the users, the functions, the settings and the list of shards when they change.

use crate::context::{Context, Metrics, promptly};
use crate::progress::Board;
use weir_backup::archive::Writer;
use weir_backup::backup::Catalog;
use weir_backup::{Error, Settings};
use weir_cluster::ShardId;
use weir_cluster::map::ClusterMap;
use weir_cluster::topology::View;
use weir_env::time::{Duration, sleep};

const POLL: Duration = Duration::from_millis(200);
const RETRY: Duration = Duration::from_secs(2);

/// What has been uploaded.
#[derive(Default, PartialEq)]
pub(crate) struct Uploaded {
    /// The versions of the users and the functions, and the settings.
    catalog: Option<(u64, u64, Settings)>,
    shards: Vec<ShardId>,
}

impl Uploaded {
    fn of(view: &View) -> Uploaded {
        let map = &view.map;
        let catalog = Some((map.users.version(), map.functions.version(), cluster_settings(view)));
        Uploaded { catalog, shards: map.shards.iter().map(|shard| shard.id).collect() }
    }

    /// Uploads what has changed.
    pub(crate) async fn update(&mut self, context: &Context, writer: &Writer) -> Result<(), Error> {
        let (view, now_ms) = (context.topology.view(), context.clock.log_now_ms());
        let (map, current) = (&view.map, Uploaded::of(&view));
        if self.catalog != current.catalog {
            let catalog = catalog(map, context.users.required());
            writer.put_catalog_with_settings(now_ms, &catalog, &cluster_settings(&view)).await?;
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

/// The settings that backups and the archive carry: those in the cluster map, and `plain-database` even if it comes from
/// this node's configuration, because applications do not find their keys without it.
pub fn cluster_settings(view: &View) -> Settings {
    let database = view.plain_ports(view.me).database;
    let mut settings = Settings::new();
    if database != 0 {
        settings.insert("plain-database".to_owned(), database.to_string());
    }
    let stored = view.map.shared_settings.entries().iter();
    settings.extend(stored.filter_map(|(name, entry)| Some((name.clone(), entry.value.clone()?))));
    settings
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
        if Uploaded::of(&context.topology.view()) == uploaded {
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
