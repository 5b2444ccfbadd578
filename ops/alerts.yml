# Prometheus alerting rules for Weir. Each alert has a section in docs/runbooks.md.
# Rules use the `_ms` metrics where both units exist, so that they also cover nodes that run release 0.1.0.
# Rules that combine the nodes of a cluster ignore the target labels instance, pod, container, endpoint, node, host and zone.
# If another target label differs between your nodes, add it to each `without` that has these.
groups:
  - name: weir
    rules:
      # --- Thresholds. Adjust them to your workload, and keep them in this group.
      # Entries that a group has not read.
      - record: weir:threshold:group_lag
        expr: 100
      # Entries that a group has read but not acknowledged.
      - record: weir:threshold:group_pending
        expr: 1000
      # The time for which an entry may be pending without a renewal. Keep it above the time of the slowest handler.
      - record: weir:threshold:pending_idle_seconds
        expr: 60
      # The same, for entries that nobody claims.
      - record: weir:threshold:pending_old_seconds
        expr: 900
      # Pending entries of a group that may have been trimmed from the stream.
      - record: weir:threshold:pending_trimmed
        expr: 0
      # Pending entries of a shard that have no attempts left under a policy.
      - record: weir:threshold:exhausted_entries
        expr: 0
      # Dead letters of a group in five minutes.
      - record: weir:threshold:dead_letters
        expr: 0
      # The time for which a loss of jobs alerts.
      - record: weir:threshold:recent_loss_seconds
        expr: 900
      # The time for which one attempt of a job may run, including its renewals.
      - record: weir:threshold:attempt_seconds
        expr: 3600
      # The time for which a held job may be due without entering its stream.
      - record: weir:threshold:job_overdue_seconds
        expr: 300
      # A lag or a pending list that is far too large.
      - record: weir:threshold:group_backlog_large
        expr: 10000
      # How far such a group may trail the newest entry.
      - record: weir:threshold:group_behind_seconds
        expr: 300
      # The time for which a consumer with pending entries may ask for nothing.
      - record: weir:threshold:consumer_idle_seconds
        expr: 300
      # Entries in one stream.
      - record: weir:threshold:stream_length
        expr: 10e6
      # Memory of one stream's pending lists.
      - record: weir:threshold:stream_pending_bytes
        expr: 100e6
      # One stream's share of its node's memory limit.
      - record: weir:threshold:stream_memory_ratio
        expr: 0.5
      # The 99th percentile of XPENDING and XAUTOCLAIM.
      - record: weir:threshold:pending_scan_seconds
        expr: 1
      # The share of a node's memory limit that is taken by data that cannot be evicted.
      - record: weir:threshold:memory_ratio
        expr: 0.8
      # The share of a node's volume that must be free.
      - record: weir:threshold:disk_free_ratio
        expr: 0.1
      # The share of the space available to Weir that snapshots may use.
      - record: weir:threshold:disk_snapshot_ratio
        expr: 0.25
      # The same for block files.
      - record: weir:threshold:disk_block_ratio
        expr: 0.5
      # How far a follower may be behind, in time.
      - record: weir:threshold:follower_lag_seconds
        expr: 10
      # The same, in log entries.
      - record: weir:threshold:follower_lag_entries
        expr: 100000
      # The times that one node may lose leadership through a failure in an hour.
      - record: weir:threshold:leader_failures
        expr: 2
      # The age of the latest time that the archive can restore.
      - record: weir:threshold:archive_lag_seconds
        expr: 30
      # The writes that would be lost with the primary's region.
      - record: weir:threshold:standby_lag_seconds
        expr: 10
      # The time since the standby's contents were compared with the primary's.
      - record: weir:threshold:standby_unverified_seconds
        expr: 6 * 3600
      # The age of the newest `weir backup create`.
      - record: weir:threshold:backup_age_seconds
        expr: 26 * 3600
      # The notice before a certificate expires.
      - record: weir:threshold:certificate_days
        expr: 14

      # --- Nodes and replication
      # A job with another name is recognized by its metrics of the last day.
      - alert: WeirNodeDown
        expr: |
          up{job=~".*weir.*"} == 0
          or (up == 0 and on (job, cluster, namespace, instance) last_over_time(weir_build_info[1d]))
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not reply to scrapes"
          runbook_url: docs/runbooks.md#weirnodedown
      - alert: WeirMetricsAbsent
        expr: absent(weir_build_info)
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "No Weir node is being scraped, so no other alert can fire"
          runbook_url: docs/runbooks.md#weirmetricsabsent
      - alert: WeirNotReady
        expr: weir_ready == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }}: some slots have no serving leader"
          runbook_url: docs/runbooks.md#weirnotready
      - alert: WeirUnderReplicated
        expr: weir_shards_under_replicated > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} shards lack replicas; find the node with weir status, then restart it or rebuild it with weir start --replace"
          runbook_url: docs/runbooks.md#weirunderreplicated
      - alert: WeirNodeUnreachable
        expr: weir_nodes_unreachable > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $value }} nodes; see weir status, and use weir node remove for a node that is gone for good"
          runbook_url: docs/runbooks.md#weirnodeunreachable
      - alert: WeirNodeSick
        expr: max without (instance, pod, container, endpoint, node, host, zone) (weir_member_sick{symptom!="data-lost"}) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.member }} is running but sick ({{ $labels.symptom }}); weir status says what to check"
          runbook_url: docs/runbooks.md#weirnodesick
      - alert: WeirDataLost
        expr: max without (instance, pod, container, endpoint, node, host, zone) (weir_member_sick{symptom="data-lost"}) == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.member }} has lost files of its data directory; run weir status before you stop any node"
          runbook_url: docs/runbooks.md#weirdatalost
      # Each node hears of all failures, and one that restarts learns the counts again, so the counter does not reset.
      - alert: WeirRepeatedElections
        expr: |
          max without (instance, pod, container, endpoint, node, host, zone) (weir_member_failures_total)
          - min_over_time(max without (instance, pod, container, endpoint, node, host, zone) (weir_member_failures_total)[1h:1m])
          > scalar(weir:threshold:leader_failures)
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.member }} has failed as a leader {{ $value }} times in an hour; check it, or run weir node no-lead"
          runbook_url: docs/runbooks.md#weirrepeatedelections
      - alert: WeirFollowerBehind
        expr: |
          weir_raft_follower_lag_ms / 1000 > scalar(weir:threshold:follower_lag_seconds)
          or weir_raft_follower_lag_entries > scalar(weir:threshold:follower_lag_entries)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Shard {{ $labels.shard }}: follower {{ $labels.follower }} is lagging or unreachable; another replica failure may stop writes"
          runbook_url: docs/runbooks.md#weirfollowerbehind
      - alert: WeirTailLost
        expr: weir_raft_tail_lost == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: the replica of shard {{ $labels.shard }} has not caught up after a power loss; check that the shard's other replicas are reachable"
          runbook_url: docs/runbooks.md#weirtaillost
      - alert: WeirChecksumMismatch
        expr: weir_checksum_mismatches > 0
        labels: { severity: critical }
        annotations:
          summary: "The replicas of {{ $value }} shards hold different data; weir verify names the nodes"
          runbook_url: docs/runbooks.md#weirchecksummismatch
      - alert: WeirMoveStuck
        expr: weir_moves > 0 and changes(weir_moves[30m]) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "No replica move has finished for 30 minutes; check the target nodes with weir status"
          runbook_url: docs/runbooks.md#weirmovestuck
      - alert: WeirUpgradeNotFinalized
        expr: weir_format_level < weir_format_level_max
        for: 7d
        labels: { severity: info }
        annotations:
          summary: "The cluster is still at format level {{ $value }}; upgrade every node, then run weir upgrade finalize"
          runbook_url: docs/runbooks.md#weirupgradenotfinalized
      - alert: WeirClockStepRefused
        expr: weir_clock_refused_step_ms > 0
        labels: { severity: critical }
        annotations:
          summary: "Cluster time is {{ $value }} ms behind after a clock step; correct the clocks before restarting a node, or accept the step with CONFIG SET clock-step-ms-max"
          runbook_url: docs/runbooks.md#weirclocksteprefused
      - alert: WeirClusterTimeOffset
        expr: abs(weir_cluster_time_offset_seconds) > 5 unless weir_clock_refused_step_ms > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Cluster time differs from the clocks by {{ $value | humanizeDuration }}, which shifts absolute times such as EXAT; check the clocks, and use relative times until they agree"
          runbook_url: docs/runbooks.md#weirclustertimeoffset
      - alert: WeirCertificateExpiring
        expr: ((weir_tls_certificate_expiry_timestamp_seconds > 0) - time()) / 86400 < scalar(weir:threshold:certificate_days)
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: the certificate {{ $labels.subject }} in the {{ $labels.file }} file expires in {{ printf \"%.0f\" $value }} days"
          runbook_url: docs/runbooks.md#weircertificateexpiring

      # --- Disk and memory
      - alert: WeirDiskFull
        expr: weir_disk_full == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }}: the disk is full; delete keys, trim streams or enlarge the volume"
          runbook_url: docs/runbooks.md#weirdiskfull
      - alert: WeirDiskLow
        expr: weir_disk_free_bytes / (weir_disk_size_bytes > 0) < scalar(weir:threshold:disk_free_ratio)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: only {{ $value | humanizePercentage }} of the volume is free"
          runbook_url: docs/runbooks.md#weirdisklow
      - alert: WeirDiskFilling
        expr: weir_disk_snapshot_bytes / weir_disk_capacity_bytes > scalar(weir:threshold:disk_snapshot_ratio)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: snapshots use {{ $value | humanizePercentage }} of the available space; enlarge the volume"
          runbook_url: docs/runbooks.md#weirdiskfilling
      - alert: WeirBlockFilesLarge
        expr: sum without (shard) (weir_block_file_bytes) / weir_disk_capacity_bytes > scalar(weir:threshold:disk_block_ratio)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: stream entries use {{ $value | humanizePercentage }} of the available space; trim streams or enlarge the volume"
          runbook_url: docs/runbooks.md#weirblockfileslarge
      - alert: WeirBlockFileDamaged
        expr: weir_block_files_damaged > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }}: a block file of shard {{ $labels.shard }} is damaged and has not been repaired; start the other replicas and check the disk"
          runbook_url: docs/runbooks.md#weirblockfiledamaged
      # Releases up to 0.1.3 charge all pinned memory.
      - alert: WeirMemoryHigh
        expr: (weir_data_charged_bytes - weir_ended_records_bytes or weir_data_charged_bytes or weir_data_pinned_bytes) / (weir_memory_limit_bytes > 0) > scalar(weir:threshold:memory_ratio)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: data that cannot be evicted uses {{ $value | humanizePercentage }} of the memory limit; delete data or add memory"
          runbook_url: docs/runbooks.md#weirmemoryhigh
      - alert: WeirOutOfMemory
        expr: (weir_data_charged_bytes or weir_data_pinned_bytes) > (weir_memory_limit_bytes > 0)
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} refuses writes for lack of memory; delete data or raise maxmemory"
          runbook_url: docs/runbooks.md#weiroutofmemory
      - alert: WeirCommitsRefused
        expr: increase(weir_commits_refused_total[2m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "Shard {{ $labels.shard }}: jobs cannot commit, because {{ $labels.instance }} is full; free memory or disk space"
          runbook_url: docs/runbooks.md#weircommitsrefused
      - alert: WeirIdsRefused
        expr: increase(weir_ids_refused_total[2m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "Shard {{ $labels.shard }}: {{ $labels.instance }} has too little free memory for a stream's new ids; delete data or raise maxmemory"
          runbook_url: docs/runbooks.md#weiridsrefused

      # --- Standby
      - alert: WeirStandbyBehind
        expr: |
          min without (instance, pod, container, endpoint, node, host, zone) (weir_standby_lag_seconds)
            > scalar(weir:threshold:standby_lag_seconds)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The standby is {{ $value | humanizeDuration }} behind, which would be lost with the primary; see weir standby status"
          runbook_url: docs/runbooks.md#weirstandbybehind
      - alert: WeirStandbyFailing
        expr: max without (instance, pod, container, endpoint, node, host, zone) (weir_standby_failing) == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Standby replication has an error, such as an outdated login; see weir standby status"
          runbook_url: docs/runbooks.md#weirstandbyfailing
      - alert: WeirStandbyDiffered
        expr: increase(weir_standby_differences_total[1h]) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} found that the standby differed from its primary; run weir standby verify"
          runbook_url: docs/runbooks.md#weirstandbydiffered
      - alert: WeirStandbyUnverified
        expr: |
          min without (instance, pod, container, endpoint, node, host, zone) (weir_standby_unverified_seconds)
            > scalar(weir:threshold:standby_unverified_seconds)
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The standby has not been compared with its primary for {{ $value | humanizeDuration }}; run weir standby verify"
          runbook_url: docs/runbooks.md#weirstandbyunverified
      - alert: WeirStandbyRoleUnfinished
        expr: |
          max without (instance, pod, container, endpoint, node, host, zone)
            (weir_standby_role{role=~"joining|promoting|yielding|replaced"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The cluster is {{ $labels.role }}, and so is neither a primary nor a standby; see weir standby status"
          runbook_url: docs/runbooks.md#weirstandbyroleunfinished

      # --- Backups
      - alert: WeirArchiveBehind
        expr: weir_archive_lag_seconds > scalar(weir:threshold:archive_lag_seconds) or weir_archive_failing == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The archive is failing or behind, so recent writes cannot be restored; see weir backup status"
          runbook_url: docs/runbooks.md#weirarchivebehind
      - alert: WeirArchiveGap
        expr: increase(weir_archive_gaps_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} had to leave a gap in the archive; weir backup list shows the restorable times"
          runbook_url: docs/runbooks.md#weirarchivegap
      # Only the node that `weir backup create` used knows the time, and only until it restarts.
      - alert: WeirBackupOld
        expr: |
          time() - (max by (job, cluster, namespace, service) (max_over_time(weir_backup_timestamp_seconds[7d])) > 0)
            > scalar(weir:threshold:backup_age_seconds)
          unless on (job, cluster, namespace, service) weir_archive_enabled == 1
        labels: { severity: warning }
        annotations:
          summary: "The newest backup is {{ $value | humanizeDuration }} old, and the cluster has no archive"
          runbook_url: docs/runbooks.md#weirbackupold

      # --- Job queues
      # Rises by one for each acknowledged job. A replay lowers it, so only its rise has a meaning.
      - record: weir:group:progress
        expr: |
          weir_stream_entries_added_total - ignoring (group, group_hash) group_right () weir_group_backlog
            - (weir_group_dead_letters_total + weir_group_dropped_total + weir_group_lost_total or 0 * weir_group_backlog)
            - (weir_group_filtered_total or 0 * weir_group_backlog)
      - record: weir:group:recently_finished
        expr: weir:group:progress - min_over_time(weir:group:progress[5m])
      # The counter is replicated, so it is compared across a change of leader.
      - record: weir:group:recent_dead_letters
        expr: |
          max without (instance, pod, container, endpoint, node, host, zone, shard) (weir_group_dead_letters_total)
            - min without (instance, pod, container, endpoint, node, host, zone, shard)
              (min_over_time(weir_group_dead_letters_total[5m]))
      # These jobs also leave the backlog, unless they were still held. If they can explain all progress, a queue is
      # stalled unless an attempt has ended.
      - record: weir:stream:withdrawn
        expr: sum without (state) (weir_stream_jobs_ended_total{state=~"cancelled|expired"})
      - alert: WeirQueueStalled
        expr: |
          weir_group_ready_entries > 0 and weir_group_running_entries == 0 and (
            weir:group:recently_finished == 0
            or (
              weir:group:recently_finished
                <= ignoring (group, group_hash) group_left () (weir:stream:withdrawn - min_over_time(weir:stream:withdrawn[5m]))
              unless increase(weir_group_run_seconds_count[5m]) > 0
              unless ignoring (group, group_hash, state) increase(weir_stream_jobs_ended_total{state="done"}[5m]) > 0
            )
          )
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Stream {{ $labels.stream }}{{ with $labels.db }} in database {{ . }}{{ end }}{{ with $labels.group }}, group {{ . }}{{ end }}: {{ $value }} jobs could start, but none runs or finishes; start the workers"
          runbook_url: docs/runbooks.md#weirqueuestalled
      - alert: WeirJobsFailing
        # Withdrawn jobs do not count as finished. Those that were held make that too low, so the jobs that are done are a floor.
        expr: |
          weir_group_failing_entries > weir:group:recently_finished
          or (
            weir_group_failing_entries > clamp_min(
              weir:group:recently_finished
                - ignoring (group, group_hash) group_left () (weir:stream:withdrawn - min_over_time(weir:stream:withdrawn[5m])),
              0
            )
            unless weir_group_failing_entries
              <= ignoring (group, group_hash, state) group_left () increase(weir_stream_jobs_ended_total{state="done"}[5m])
          )
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Stream {{ $labels.stream }}{{ with $labels.db }} in database {{ . }}{{ end }}, group {{ $labels.group }}: {{ $value }} jobs are being retried, and fewer have finished lately; see weir pending"
          runbook_url: docs/runbooks.md#weirjobsfailing
      # A job does not count for the moment in which a worker takes and returns it.
      - alert: WeirUnknownTasks
        expr: max_over_time(weir_group_unknown_task_entries[3m]) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Stream {{ $labels.stream }}{{ with $labels.db }} in database {{ . }}{{ end }}, group {{ $labels.group }}: {{ $value }} jobs wait for a worker that knows their task; see weir doctor"
          runbook_url: docs/runbooks.md#weirunknowntasks
      # The shard's counter covers groups that have no series, or had their dead letters before their first scrape.
      - alert: WeirDeadLetters
        expr: |
          weir:group:recent_dead_letters > scalar(weir:threshold:dead_letters)
          or (
            weir_dead_letters_total - min_over_time(weir_dead_letters_total[5m]) > scalar(weir:threshold:dead_letters)
            unless on (job, cluster, namespace) weir:group:recent_dead_letters > 0
          )
        labels: { severity: warning }
        annotations:
          summary: "{{ if $labels.shard }}Shard {{ $labels.shard }}{{ else }}Stream {{ $labels.stream }}{{ with $labels.db }} in database {{ . }}{{ end }}, group {{ $labels.group }}{{ end }}: {{ $value }} jobs have become dead letters; see weir doctor"
          runbook_url: docs/runbooks.md#weirdeadletters
      - alert: WeirKeysBlocked
        expr: weir_group_blocking_dead_letters > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Stream {{ $labels.stream }}{{ with $labels.db }} in database {{ . }}{{ end }}, group {{ $labels.group }}: {{ $value }} dead letters pause their ordering keys; see weir keys"
          runbook_url: docs/runbooks.md#weirkeysblocked
      - alert: WeirQueuePaused
        expr: |
          weir_group_backlog > 0
          and (weir_group_paused == 1 or weir_group_paused_keys > weir_group_blocking_dead_letters)
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "Stream {{ $labels.stream }}{{ with $labels.db }} in database {{ . }}{{ end }}, group {{ $labels.group }}: the group or some of its keys are still paused; see weir doctor"
          runbook_url: docs/runbooks.md#weirqueuepaused
      - alert: WeirJobsLost
        expr: |
          weir_group_lost_total > 0
          and time() - weir_group_last_loss_timestamp_seconds < scalar(weir:threshold:recent_loss_seconds)
        labels: { severity: critical }
        annotations:
          summary: "Stream {{ $labels.stream }}{{ with $labels.db }} in database {{ . }}{{ end }}, group {{ $labels.group }}: jobs were trimmed before their first delivery, {{ $value }} so far. Retain more entries"
          runbook_url: docs/runbooks.md#weirjobslost
      - alert: WeirJobsDropped
        expr: |
          weir_stream_jobs_ended_total{state="dropped"} > 0
          and time() - weir_stream_jobs_last_loss_timestamp_seconds < scalar(weir:threshold:recent_loss_seconds)
        labels: { severity: critical }
        annotations:
          summary: "Stream {{ $labels.stream }}{{ with $labels.db }} in database {{ . }}{{ end }}: submitted jobs were deleted or skipped before they finished, {{ $value }} so far; see weir doctor"
          runbook_url: docs/runbooks.md#weirjobsdropped
      - alert: WeirJobsExpired
        expr: |
          weir_stream_jobs_ended_total{state="expired"} > 0
          and time() - weir_stream_jobs_last_loss_timestamp_seconds < scalar(weir:threshold:recent_loss_seconds)
        labels: { severity: warning }
        annotations:
          summary: "Stream {{ $labels.stream }}{{ with $labels.db }} in database {{ . }}{{ end }}: jobs expired before they could finish, {{ $value }} so far; start or add workers"
          runbook_url: docs/runbooks.md#weirjobsexpired
      - alert: WeirJobsOverdue
        expr: weir_stream_jobs_overdue_seconds > scalar(weir:threshold:job_overdue_seconds)
        labels: { severity: warning }
        annotations:
          summary: "Stream {{ $labels.stream }}{{ with $labels.db }} in database {{ . }}{{ end }}: a held job has been due for {{ $value | humanizeDuration }}; see weir doctor"
          runbook_url: docs/runbooks.md#weirjobsoverdue
      - alert: WeirAttemptLong
        expr: weir_group_oldest_attempt_seconds > scalar(weir:threshold:attempt_seconds)
        labels: { severity: warning }
        annotations:
          summary: "Stream {{ $labels.stream }}{{ with $labels.db }} in database {{ . }}{{ end }}, group {{ $labels.group }}: a job has been running for {{ $value | humanizeDuration }}; see weir pending"
          runbook_url: docs/runbooks.md#weirattemptlong
      # The wait ends for a moment whenever a pending job ends.
      - alert: WeirGroupWaitsForMemory
        expr: avg_over_time(weir_group_waiting_for_memory[2m]) > 0.5
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Stream {{ $labels.stream }}{{ with $labels.db }} in database {{ . }}{{ end }}, group {{ $labels.group }}: new jobs wait, because pending ones use its share of memory; see weir pending"
          runbook_url: docs/runbooks.md#weirgroupwaitsformemory

      # --- Streams and consumers
      # Pending entries, apart from replayed ones.
      - record: weir:group:pending
        expr: weir_group_pending - weir_group_replayed_entries or weir_group_pending
      # Leaves out groups whose workers settle that many jobs within a second, as when they take ahead.
      - record: weir:group:slow_pending
        expr: weir:group:pending unless weir:group:pending < rate(weir_group_run_seconds_count[5m])
      # Unlike weir_group_lag, this difference is never missing.
      - alert: WeirLagHigh
        expr: (weir_group_lag or (weir_group_backlog - weir_group_pending)) > scalar(weir:threshold:group_lag)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Stream {{ $labels.stream }}{{ with $labels.db }} in database {{ . }}{{ end }}{{ with $labels.group }}, group {{ . }}{{ end }}: {{ $value }} entries have not been read"
          runbook_url: docs/runbooks.md#weirlaghigh
      # The entry lag is omitted when it is expensive to compute; the rule then uses only the time lag.
      - alert: WeirGroupBehind
        expr: |
          (weir_group_lag > scalar(weir:threshold:group_backlog_large) or (weir_group_distance_ms unless weir_group_lag))
          and weir_group_distance_ms / 1000 > scalar(weir:threshold:group_behind_seconds)
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Stream {{ $labels.stream }}{{ with $labels.db }} in database {{ . }}{{ end }}, group {{ $labels.group }}: consumers are far behind the newest entry"
          runbook_url: docs/runbooks.md#weirgroupbehind
      - alert: WeirPendingHigh
        expr: weir:group:slow_pending > scalar(weir:threshold:group_pending)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Stream {{ $labels.stream }}{{ with $labels.db }} in database {{ . }}{{ end }}, group {{ $labels.group }}: {{ $value }} entries are delivered but unacknowledged"
          runbook_url: docs/runbooks.md#weirpendinghigh
      - alert: WeirPendingGrows
        expr: weir:group:slow_pending > scalar(weir:threshold:group_backlog_large) and deriv(weir_group_pending[10m]) > 0
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "Stream {{ $labels.stream }}{{ with $labels.db }} in database {{ . }}{{ end }}, group {{ $labels.group }}: {{ $value }} entries are delivered but unacknowledged, and the number is growing"
          runbook_url: docs/runbooks.md#weirpendinggrows
      - alert: WeirPendingIdle
        expr: weir_group_oldest_pending_ms / 1000 > scalar(weir:threshold:pending_idle_seconds)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Stream {{ $labels.stream }}{{ with $labels.db }} in database {{ . }}{{ end }}, group {{ $labels.group }}: an entry has been pending for {{ $value | humanizeDuration }}; adding consumers will not help unless they claim it"
          runbook_url: docs/runbooks.md#weirpendingidle
      - alert: WeirPendingOld
        expr: weir_group_oldest_pending_ms / 1000 > scalar(weir:threshold:pending_old_seconds)
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Stream {{ $labels.stream }}{{ with $labels.db }} in database {{ . }}{{ end }}, group {{ $labels.group }}: an entry has been pending for {{ $value | humanizeDuration }} and nobody claims it; adding consumers will not help"
          runbook_url: docs/runbooks.md#weirpendingold
      - alert: WeirConsumerSilent
        expr: weir_consumer_pending > 0 and weir_consumer_idle_ms / 1000 > scalar(weir:threshold:consumer_idle_seconds)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Stream {{ $labels.stream }}{{ with $labels.db }} in database {{ . }}{{ end }}, group {{ $labels.group }}: consumer {{ $labels.consumer }} has {{ $value }} pending entries and has stopped reading"
          runbook_url: docs/runbooks.md#weirconsumersilent
      - alert: WeirPendingTrimmed
        expr: weir_group_pending_trimmed > scalar(weir:threshold:pending_trimmed)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Stream {{ $labels.stream }}{{ with $labels.db }} in database {{ . }}{{ end }}, group {{ $labels.group }}: {{ $value }} entries were trimmed before being acknowledged; adding consumers will not recover them. Retain more entries"
          runbook_url: docs/runbooks.md#weirpendingtrimmed
      - alert: WeirPendingGone
        expr: |
          weir:group:pending - ignoring (group, group_hash) group_left () weir_stream_length
            > scalar(weir:threshold:group_backlog_large)
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Stream {{ $labels.stream }}{{ with $labels.db }} in database {{ . }}{{ end }}, group {{ $labels.group }}: at least {{ $value }} pending entries were trimmed or deleted before being acknowledged; adding consumers will not help. Clear them with XAUTOCLAIM, then retain more entries or acknowledge sooner"
          runbook_url: docs/runbooks.md#weirpendinggone
      - alert: WeirPendingHeavy
        expr: |
          weir_stream_pending_bytes > scalar(weir:threshold:stream_pending_bytes)
          and weir_stream_pending_bytes > (weir_stream_bytes + weir_stream_disk_bytes) / 2
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Stream {{ $labels.stream }}{{ with $labels.db }} in database {{ . }}{{ end }}: pending lists use {{ $value | humanize1024 }}B, more than the entries; they are limited by maxmemory, not by the stream's length"
          runbook_url: docs/runbooks.md#weirpendingheavy
      # Per shard, so that these two also cover groups without series of their own.
      - alert: WeirDeadLetterFailing
        expr: increase(weir_dead_letter_failures_total[2m]) > 0
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: "Shard {{ $labels.shard }}: entries without attempts left cannot be moved to their dead-letter stream; find them with weir doctor"
          runbook_url: docs/runbooks.md#weirdeadletterfailing
      - alert: WeirEntriesExhausted
        expr: weir_exhausted_entries > scalar(weir:threshold:exhausted_entries) and weir_raft_serving == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Shard {{ $labels.shard }}: {{ $value }} entries have no attempts left and stay pending; find them with weir doctor"
          runbook_url: docs/runbooks.md#weirentriesexhausted
      # The counter is replicated, so it is compared across a change of leader.
      # A forced replay or purge of a dead letter ends the retries of its callback on purpose.
      - alert: WeirEntriesDropped
        expr: |
          max without (instance, pod, container, endpoint, node, host, zone, shard) (weir_group_dropped_total{group!~"on-dead:.*"})
            - min without (instance, pod, container, endpoint, node, host, zone, shard)
              (min_over_time(weir_group_dropped_total[15m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "Stream {{ $labels.stream }}{{ with $labels.db }} in database {{ . }}{{ end }}, group {{ $labels.group }}: {{ $value }} pending entries were trimmed or deleted before their retry or dead letter. Retain more entries"
          runbook_url: docs/runbooks.md#weirentriesdropped
      - alert: WeirStreamLong
        expr: weir_stream_length > scalar(weir:threshold:stream_length)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Stream {{ $labels.stream }}{{ with $labels.db }} in database {{ . }}{{ end }} has {{ $value | humanize }} entries; check that it is trimmed"
          runbook_url: docs/runbooks.md#weirstreamlong
      - alert: WeirStreamTooLarge
        expr: |
          weir_stream_bytes / ignoring (shard, db, stream, stream_hash) group_left () (weir_memory_limit_bytes > 0)
            > scalar(weir:threshold:stream_memory_ratio)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Stream {{ $labels.stream }}{{ with $labels.db }} in database {{ . }}{{ end }} uses {{ $value | humanizePercentage }} of its node's memory limit; more shards cannot split one key"
          runbook_url: docs/runbooks.md#weirstreamtoolarge
      - alert: WeirPendingScanSlow
        expr: |
          histogram_quantile(0.99, rate(weir_command_seconds_bucket{command=~"xpending|xautoclaim"}[10m]))
            > scalar(weir:threshold:pending_scan_seconds)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: {{ $labels.command }} takes seconds; the pending lists or the COUNT are too large"
          runbook_url: docs/runbooks.md#weirpendingscanslow
      # The rules above see only the streams within metrics-streams-max. The range covers groups that keep entering and
      # leaving that list.
      - alert: WeirUnlistedStreams
        expr: |
          max_over_time(weir_group_lag_max{scope="unlisted"}[5m]) > scalar(weir:threshold:group_lag)
          or max_over_time(weir_group_pending_max{scope="unlisted"}[5m]) > scalar(weir:threshold:group_pending)
          or max_over_time(weir_group_pending_trimmed_max{scope="unlisted"}[5m]) > scalar(weir:threshold:pending_trimmed)
          or max_over_time(weir_group_oldest_pending_max_seconds{scope="unlisted"}[5m]) > scalar(weir:threshold:pending_idle_seconds)
          or max_over_time(weir_consumer_idle_max_seconds{scope="unlisted"}[5m]) > scalar(weir:threshold:consumer_idle_seconds)
          or max_over_time(weir_stream_length_max{scope="unlisted"}[5m]) > scalar(weir:threshold:stream_length)
          or max_over_time(weir_stream_pending_max_bytes{scope="unlisted"}[5m]) > scalar(weir:threshold:stream_pending_bytes)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Shard {{ $labels.shard }}: streams or groups without series of their own exceed a threshold; find them with weir streams"
          runbook_url: docs/runbooks.md#weirunlistedstreams
