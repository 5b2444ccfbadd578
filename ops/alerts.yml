# Prometheus alerting rules for /metrics on the admin port (by default, client port + 20000).
# Adjust the thresholds to your workload. See docs/monitoring.md.
groups:
  - name: weir
    rules:
      - alert: WeirNotReady
        expr: weir_ready == 0
        for: 30s
        annotations: { summary: "{{ $labels.instance }}: some slots have no serving leader" }
      - alert: WeirUnderReplicated
        expr: weir_shards_under_replicated > 0
        for: 5m
        annotations: { summary: "{{ $value }} shards lack replicas; find the node with weir status, then restart it or rebuild it with weir start --replace (docs/failures.md)" }
      - alert: WeirNodeUnreachable
        expr: weir_nodes_unreachable > 0
        for: 5m
        annotations: { summary: "{{ $labels.instance }} cannot reach {{ $value }} nodes; see weir status, and use weir node remove for a node that is gone for good" }
      - alert: WeirMoveStuck
        expr: weir_moves > 0 and changes(weir_moves[30m]) == 0
        for: 5m
        annotations: { summary: "No replica move has finished for 30 minutes; check the target nodes with weir status" }
      - alert: WeirChecksumMismatch
        expr: weir_checksum_mismatches > 0
        annotations: { summary: "The replicas of {{ $value }} shards hold different data; weir verify names the nodes (docs/failures.md#checksum-alarm)" }
      - alert: WeirUpgradeNotFinalized
        expr: weir_format_level < weir_format_level_max
        for: 7d
        annotations: { summary: "The cluster is still at format level {{ $value }}; upgrade every node, then run weir upgrade finalize (docs/upgrades.md)" }
      - alert: WeirArchiveBehind
        expr: weir_archive_lag_seconds > 30 or weir_archive_failing == 1
        for: 2m
        annotations: { summary: "The archive is failing or behind, so recent writes cannot be restored; see weir backup status (docs/backup.md)" }
      - alert: WeirArchiveGap
        expr: increase(weir_archive_gaps_total[1h]) > 0
        annotations: { summary: "{{ $labels.instance }} had to leave a gap in the archive; weir backup list shows the restorable times" }
      - alert: WeirFollowerBehind
        expr: weir_raft_follower_lag_ms > 10000 or weir_raft_follower_lag_entries > 100000
        for: 1m
        annotations: { summary: "Shard {{ $labels.shard }}: follower {{ $labels.follower }} is lagging; another replica failure may stop writes" }
      - alert: WeirDiskFull
        expr: weir_disk_full == 1
        for: 30s
        annotations: { summary: "{{ $labels.instance }}: the disk is full; delete keys, trim streams or enlarge the volume" }
      - alert: WeirDiskFilling
        expr: weir_disk_snapshot_bytes > weir_disk_capacity_bytes / 4
        for: 15m
        annotations: { summary: "{{ $labels.instance }}: snapshots use more than a quarter of the available space; enlarge the volume" }
      - alert: WeirClockStepRefused
        expr: weir_clock_refused_step_ms > 0
        annotations: { summary: "Cluster time is {{ $value }} ms behind after a clock step; correct the clocks before restarting a node, or accept the step with CONFIG SET clock-step-ms-max (docs/clocks.md)" }
      - alert: WeirTailLost
        expr: weir_raft_tail_lost == 1
        for: 1m
        annotations: { summary: "{{ $labels.instance }}: the replica of shard {{ $labels.shard }} has not caught up after a power loss; check that the shard's other replicas are reachable (docs/failures.md)" }
      - alert: WeirPendingGrows
        expr: weir_group_pending > 10000 and deriv(weir_group_pending[10m]) > 0
        for: 10m
        annotations: { summary: "Stream {{ $labels.stream }}, group {{ $labels.group }}: {{ $value }} entries are delivered but unacknowledged, and the number is growing" }
      - alert: WeirPendingOld
        expr: weir_group_oldest_pending_ms > 900000
        for: 5m
        annotations: { summary: "Stream {{ $labels.stream }}, group {{ $labels.group }}: an entry has been pending for over 15 minutes; its consumer may have failed" }
      - alert: WeirPendingGone
        expr: weir_group_pending - on (instance, shard, stream) group_left () weir_stream_length > 10000
        for: 5m
        annotations: { summary: "Stream {{ $labels.stream }}, group {{ $labels.group }}: at least {{ $value }} pending entries were trimmed or deleted before being acknowledged; adding consumers will not help. Clear them with XAUTOCLAIM, then retain more entries or acknowledge sooner" }
      - alert: WeirPendingHeavy
        expr: weir_stream_pending_bytes > 100e6 and weir_stream_pending_bytes > weir_stream_bytes / 2
        for: 5m
        annotations: { summary: "Stream {{ $labels.stream }}: pending lists use {{ $value }} bytes, more than the entries; they are limited by maxmemory, not by the stream's length" }
      - alert: WeirConsumerSilent
        expr: weir_consumer_pending > 0 and weir_consumer_idle_ms > 300000
        for: 1m
        annotations: { summary: "Stream {{ $labels.stream }}, group {{ $labels.group }}: consumer {{ $labels.consumer }} has {{ $value }} pending entries and has been idle for over 5 minutes" }
      # The entry lag is omitted when it is expensive to compute; the rule then uses only the time lag.
      - alert: WeirGroupBehind
        expr: (weir_group_lag > 10000 or (weir_group_distance_ms unless weir_group_lag)) and weir_group_distance_ms > 300000
        for: 5m
        annotations: { summary: "Stream {{ $labels.stream }}, group {{ $labels.group }}: consumers are more than 5 minutes behind the newest entry" }
