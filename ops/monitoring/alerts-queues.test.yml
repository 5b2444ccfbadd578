# The alerts of job queues: each fires, clears, and is silent for a healthy queue.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  # A busy queue in which a few jobs need a retry, and whose handlers are too quick to be seen running.
  - interval: 1m
    input_series:
      - { series: 'weir_stream_entries_added_total{instance="n1",shard="0",stream="s"}', values: 0+600x40 }
      - { series: 'weir_group_backlog{instance="n1",shard="0",stream="s",group="g"}', values: 30x40 }
      - { series: 'weir_group_ready_entries{instance="n1",shard="0",stream="s",group="g"}', values: 10x40 }
      - { series: 'weir_group_running_entries{instance="n1",shard="0",stream="s",group="g"}', values: 0x40 }
      - { series: 'weir_group_failing_entries{instance="n1",shard="0",stream="s",group="g"}', values: 20x40 }
      - { series: 'weir_group_dead_letters_total{instance="n1",shard="0",stream="s",group="g"}', values: 7x40 }
      - { series: 'weir_group_dropped_total{instance="n1",shard="0",stream="s",group="g"}', values: 0x40 }
      - { series: 'weir_group_lost_total{instance="n1",shard="0",stream="s",group="g"}', values: 0x40 }
    alert_rule_test:
      - eval_time: 20m
        alertname: WeirQueueStalled
        exp_alerts: []
      - eval_time: 20m
        alertname: WeirJobsFailing
        exp_alerts: []
      - eval_time: 20m
        alertname: WeirDeadLetters
        exp_alerts: []
      - eval_time: 20m
        alertname: WeirJobsLost
        exp_alerts: []

  # No worker of g knows a task until minute 20. In the other group, a deploy takes ten minutes.
  - interval: 1m
    input_series:
      - { series: 'weir_group_unknown_task_entries{instance="n1",shard="0",stream="s",group="g"}', values: 2x9 0 2x8 0x10 }
      - { series: 'weir_group_unknown_task_entries{instance="n1",shard="0",stream="s",group="deployed"}', values: 0x4 9x9 0x15 }
    alert_rule_test:
      - eval_time: 15m
        alertname: WeirUnknownTasks
        exp_alerts:
          - exp_labels: { severity: warning, instance: n1, shard: "0", stream: s, group: g }
            exp_annotations:
              summary: "Stream s, group g: 2 jobs wait for a worker that knows their task; see weir doctor"
              runbook_url: docs/runbooks.md#weirunknowntasks
      - eval_time: 23m
        alertname: WeirUnknownTasks
        exp_alerts: []

  # Nobody serves s, whose jobs expire. The other queue is served, and many of its held jobs are cancelled.
  - interval: 1m
    input_series:
      - { series: 'weir_stream_entries_added_total{instance="n1",shard="0",stream="s"}', values: 30+10x20 }
      - { series: 'weir_stream_jobs_ended_total{instance="n1",shard="0",stream="s",state="expired"}', values: 0+10x20 }
      - { series: 'weir_group_backlog{instance="n1",shard="0",stream="s",group="g"}', values: 30x20 }
      - { series: 'weir_group_ready_entries{instance="n1",shard="0",stream="s",group="g"}', values: 30x20 }
      - { series: 'weir_group_running_entries{instance="n1",shard="0",stream="s",group="g"}', values: 0x20 }
      - { series: 'weir_group_run_seconds_count{instance="n1",shard="0",stream="s",group="g"}', values: 4x20 }
      - { series: 'weir_stream_entries_added_total{instance="n1",shard="0",stream="served"}', values: 30+10x20 }
      - { series: 'weir_stream_jobs_ended_total{instance="n1",shard="0",stream="served",state="cancelled"}', values: 0+50x20 }
      - { series: 'weir_group_backlog{instance="n1",shard="0",stream="served",group="g"}', values: 30x20 }
      - { series: 'weir_group_ready_entries{instance="n1",shard="0",stream="served",group="g"}', values: 30x20 }
      - { series: 'weir_group_running_entries{instance="n1",shard="0",stream="served",group="g"}', values: 0x20 }
      - { series: 'weir_group_run_seconds_count{instance="n1",shard="0",stream="served",group="g"}', values: 0+10x20 }
    alert_rule_test:
      - eval_time: 15m
        alertname: WeirQueueStalled
        exp_alerts:
          - exp_labels: { severity: warning, instance: n1, shard: "0", stream: s, group: g }
            exp_annotations:
              summary: "Stream s, group g: 30 jobs could start, but none runs or finishes; start the workers"
              runbook_url: docs/runbooks.md#weirqueuestalled

  # The handlers of s fail while its other jobs are cancelled. The other queue works, and its held jobs are cancelled.
  - interval: 1m
    input_series:
      - { series: 'weir_stream_entries_added_total{instance="n1",shard="0",stream="s"}', values: 30+10x20 }
      - { series: 'weir_stream_jobs_ended_total{instance="n1",shard="0",stream="s",state="cancelled"}', values: 0+10x20 }
      - { series: 'weir_stream_jobs_ended_total{instance="n1",shard="0",stream="s",state="done"}', values: 7x20 }
      - { series: 'weir_group_backlog{instance="n1",shard="0",stream="s",group="g"}', values: 30x20 }
      - { series: 'weir_group_failing_entries{instance="n1",shard="0",stream="s",group="g"}', values: 20x20 }
      - { series: 'weir_stream_entries_added_total{instance="n1",shard="0",stream="served"}', values: 30+10x20 }
      - { series: 'weir_stream_jobs_ended_total{instance="n1",shard="0",stream="served",state="cancelled"}', values: 0+50x20 }
      - { series: 'weir_stream_jobs_ended_total{instance="n1",shard="0",stream="served",state="done"}', values: 0+10x20 }
      - { series: 'weir_group_backlog{instance="n1",shard="0",stream="served",group="g"}', values: 30x20 }
      - { series: 'weir_group_failing_entries{instance="n1",shard="0",stream="served",group="g"}', values: 20x20 }
    alert_rule_test:
      - eval_time: 15m
        alertname: WeirJobsFailing
        exp_alerts:
          - exp_labels: { severity: warning, instance: n1, shard: "0", stream: s, group: g }
            exp_annotations:
              summary: "Stream s, group g: 20 jobs are being retried, and fewer have finished lately; see weir pending"
              runbook_url: docs/runbooks.md#weirjobsfailing

  # A queue has no group until minute 10.
  - interval: 1m
    input_series:
      - { series: 'weir_stream_entries_added_total{instance="n1",shard="0",stream="s"}', values: 3x20 }
      - { series: 'weir_group_backlog{instance="n1",shard="0",stream="s"}', values: 3x9 stale }
      - { series: 'weir_group_ready_entries{instance="n1",shard="0",stream="s"}', values: 3x9 stale }
      - { series: 'weir_group_running_entries{instance="n1",shard="0",stream="s"}', values: 0x9 stale }
    alert_rule_test:
      - eval_time: 4m
        alertname: WeirQueueStalled
        exp_alerts: []
      - eval_time: 5m
        alertname: WeirQueueStalled
        exp_alerts:
          - exp_labels: { severity: warning, instance: n1, shard: "0", stream: s }
            exp_annotations:
              summary: "Stream s: 3 jobs could start, but none runs or finishes; start the workers"
              runbook_url: docs/runbooks.md#weirqueuestalled
      - eval_time: 10m
        alertname: WeirQueueStalled
        exp_alerts: []

  # Every job fails and is dead-lettered, until minute 20.
  - interval: 1m
    input_series:
      - { series: 'weir_stream_entries_added_total{instance="n1",shard="0",stream="s"}', values: 50+100x40 }
      - { series: 'weir_group_backlog{instance="n1",shard="0",stream="s",group="g"}', values: 50x20 0x20 }
      - { series: 'weir_group_failing_entries{instance="n1",shard="0",stream="s",group="g"}', values: 50x20 0x20 }
      - { series: 'weir_group_dead_letters_total{instance="n1",shard="0",stream="s",group="g"}', values: 0+100x20 2000x20 }
      - { series: 'weir_dead_letters_total{instance="n1",shard="0"}', values: 0+100x20 2000x20 }
      - { series: 'weir_group_dropped_total{instance="n1",shard="0",stream="s",group="g"}', values: 0x40 }
      - { series: 'weir_group_lost_total{instance="n1",shard="0",stream="s",group="g"}', values: 0x40 }
    alert_rule_test:
      - eval_time: 10m
        alertname: WeirJobsFailing
        exp_alerts:
          - exp_labels: { severity: warning, instance: n1, shard: "0", stream: s, group: g }
            exp_annotations:
              summary: "Stream s, group g: 50 jobs are being retried, and fewer have finished lately; see weir pending"
              runbook_url: docs/runbooks.md#weirjobsfailing
      - eval_time: 1m
        alertname: WeirDeadLetters
        exp_alerts:
          - exp_labels: { severity: warning, stream: s, group: g }
            exp_annotations:
              summary: "Stream s, group g: 100 jobs have become dead letters; see weir doctor"
              runbook_url: docs/runbooks.md#weirdeadletters
      - eval_time: 21m
        alertname: WeirJobsFailing
        exp_alerts: []
      - eval_time: 26m
        alertname: WeirDeadLetters
        exp_alerts: []

  # A new group's jobs are all dead before its first scrape.
  - interval: 1m
    input_series:
      - { series: 'weir_group_dead_letters_total{instance="n1",shard="0",stream="s",group="g"}', values: _x10 40x20 }
      - { series: 'weir_dead_letters_total{instance="n1",shard="0"}', values: 0x9 40x20 }
    alert_rule_test:
      - eval_time: 10m
        alertname: WeirDeadLetters
        exp_alerts:
          - exp_labels: { severity: warning, instance: n1, shard: "0" }
            exp_annotations:
              summary: "Shard 0: 40 jobs have become dead letters; see weir doctor"
              runbook_url: docs/runbooks.md#weirdeadletters
      - eval_time: 16m
        alertname: WeirDeadLetters
        exp_alerts: []

  # A dead letter pauses a key until minute 70, and an operator pauses another from then until minute 140.
  - interval: 1m
    input_series:
      - { series: 'weir_group_blocking_dead_letters{instance="n1",shard="0",stream="s",group="g"}', values: 1x69 0x80 }
      - { series: 'weir_group_paused_keys{instance="n1",shard="0",stream="s",group="g"}', values: 1x139 0x10 }
      - { series: 'weir_group_backlog{instance="n1",shard="0",stream="s",group="g"}', values: 5x150 }
    alert_rule_test:
      - eval_time: 1m
        alertname: WeirKeysBlocked
        exp_alerts:
          - exp_labels: { severity: warning, instance: n1, shard: "0", stream: s, group: g }
            exp_annotations:
              summary: "Stream s, group g: 1 dead letters pause their ordering keys; see weir keys"
              runbook_url: docs/runbooks.md#weirkeysblocked
      - eval_time: 70m
        alertname: WeirKeysBlocked
        exp_alerts: []
      - eval_time: 129m
        alertname: WeirQueuePaused
        exp_alerts: []
      - eval_time: 130m
        alertname: WeirQueuePaused
        exp_alerts:
          - exp_labels: { severity: warning, instance: n1, shard: "0", stream: s, group: g }
            exp_annotations:
              summary: "Stream s, group g: the group or some of its keys are still paused; see weir doctor"
              runbook_url: docs/runbooks.md#weirqueuepaused
      - eval_time: 140m
        alertname: WeirQueuePaused
        exp_alerts: []

  # Retention deletes unread jobs in minute 10.
  - interval: 1m
    input_series:
      - { series: 'weir_group_lost_total{instance="n1",shard="0",stream="s",group="g"}', values: _x10 12x20 }
      - { series: 'weir_group_last_loss_timestamp_seconds{instance="n1",shard="0",stream="s",group="g"}', values: _x10 600x20 }
    alert_rule_test:
      - eval_time: 10m
        alertname: WeirJobsLost
        exp_alerts:
          - exp_labels: { severity: critical, instance: n1, shard: "0", stream: s, group: g }
            exp_annotations:
              summary: "Stream s, group g: jobs were trimmed before their first delivery, 12 so far. Retain more entries"
              runbook_url: docs/runbooks.md#weirjobslost
      - eval_time: 25m
        alertname: WeirJobsLost
        exp_alerts: []

  # In minute 10, jobs are dropped, expire, stay held and run for too long.
  - interval: 1m
    input_series:
      - { series: 'weir_stream_jobs_ended_total{instance="n1",shard="0",stream="s",state="cancelled"}', values: 0+5x30 }
      - { series: 'weir_stream_jobs_ended_total{instance="n1",shard="0",stream="s",state="dropped"}', values: 0x9 3x20 }
      - { series: 'weir_stream_jobs_last_loss_timestamp_seconds{instance="n1",shard="0",stream="s",state="dropped"}', values: 0x9 600x20 }
      - { series: 'weir_stream_jobs_ended_total{instance="n1",shard="0",stream="s",state="expired"}', values: 0x9 2x20 }
      - { series: 'weir_stream_jobs_last_loss_timestamp_seconds{instance="n1",shard="0",stream="s",state="expired"}', values: 0x9 600x20 }
      - { series: 'weir_stream_jobs_overdue_seconds{instance="n1",shard="0",stream="s"}', values: 300x9 301x5 0x15 }
      - { series: 'weir_group_oldest_attempt_seconds{instance="n1",shard="0",stream="s",group="g"}', values: 3600x9 3601x5 0x15 }
    alert_rule_test:
      - eval_time: 9m
        alertname: WeirJobsDropped
        exp_alerts: []
      - eval_time: 10m
        alertname: WeirJobsDropped
        exp_alerts:
          - exp_labels: { severity: critical, instance: n1, shard: "0", stream: s, state: dropped }
            exp_annotations:
              summary: "Stream s: submitted jobs were deleted or skipped before they finished, 3 so far; see weir doctor"
              runbook_url: docs/runbooks.md#weirjobsdropped
      - eval_time: 25m
        alertname: WeirJobsDropped
        exp_alerts: []
      - eval_time: 9m
        alertname: WeirJobsExpired
        exp_alerts: []
      - eval_time: 10m
        alertname: WeirJobsExpired
        exp_alerts:
          - exp_labels: { severity: warning, instance: n1, shard: "0", stream: s, state: expired }
            exp_annotations:
              summary: "Stream s: jobs expired before they could finish, 2 so far; start or add workers"
              runbook_url: docs/runbooks.md#weirjobsexpired
      - eval_time: 25m
        alertname: WeirJobsExpired
        exp_alerts: []
      - eval_time: 9m
        alertname: WeirJobsOverdue
        exp_alerts: []
      - eval_time: 10m
        alertname: WeirJobsOverdue
        exp_alerts:
          - exp_labels: { severity: warning, instance: n1, shard: "0", stream: s }
            exp_annotations:
              summary: "Stream s: a held job has been due for 5m 1s; see weir doctor"
              runbook_url: docs/runbooks.md#weirjobsoverdue
      - eval_time: 25m
        alertname: WeirJobsOverdue
        exp_alerts: []
      - eval_time: 9m
        alertname: WeirAttemptLong
        exp_alerts: []
      - eval_time: 10m
        alertname: WeirAttemptLong
        exp_alerts:
          - exp_labels: { severity: warning, instance: n1, shard: "0", stream: s, group: g }
            exp_annotations:
              summary: "Stream s, group g: a job has been running for 1h 0m 1s; see weir pending"
              runbook_url: docs/runbooks.md#weirattemptlong
      - eval_time: 25m
        alertname: WeirAttemptLong
        exp_alerts: []

  # Workers take ahead, and finish 50,000 jobs per second until minute 20.
  - interval: 1m
    input_series:
      - { series: 'weir_group_pending{instance="n1",shard="0",stream="s",group="g"}', values: 11000+10x40 }
      - { series: 'weir_group_run_seconds_count{instance="n1",shard="0",stream="s",group="g"}', values: 0+3000000x20 60000000x20 }
    alert_rule_test:
      - eval_time: 20m
        alertname: WeirPendingHigh
        exp_alerts: []
      - eval_time: 20m
        alertname: WeirPendingGrows
        exp_alerts: []
      - eval_time: 31m
        alertname: WeirPendingHigh
        exp_alerts:
          - exp_labels: { severity: warning, instance: n1, shard: "0", stream: s, group: g }
            exp_annotations:
              summary: "Stream s, group g: 11310 entries are delivered but unacknowledged"
              runbook_url: docs/runbooks.md#weirpendinghigh

  # A large replay.
  - interval: 1m
    input_series:
      - { series: 'weir_group_pending{instance="n1",shard="0",stream="s",group="g"}', values: 20000+100x30 }
      - { series: 'weir_group_replayed_entries{instance="n1",shard="0",stream="s",group="g"}', values: 20000+100x30 }
      - { series: 'weir_stream_length{instance="n1",shard="0",stream="s"}', values: 0x30 }
    alert_rule_test:
      - eval_time: 20m
        alertname: WeirPendingHigh
        exp_alerts: []
      - eval_time: 20m
        alertname: WeirPendingGrows
        exp_alerts: []
      - eval_time: 20m
        alertname: WeirPendingGone
        exp_alerts: []

  # The records of ended jobs use the free memory of an idle node.
  - interval: 1m
    input_series:
      - { series: 'weir_data_pinned_bytes{instance="n1"}', values: 85x10 }
      - { series: 'weir_data_charged_bytes{instance="n1"}', values: 85x10 }
      - { series: 'weir_ended_records_bytes{instance="n1"}', values: 60x10 }
      - { series: 'weir_memory_limit_bytes{instance="n1"}', values: 100x10 }
    alert_rule_test:
      - eval_time: 9m
        alertname: WeirMemoryHigh
        exp_alerts: []

  # The reserve covers the bookkeeping. Other data fills the node from minute 10 to 19.
  - interval: 1m
    input_series:
      - { series: 'weir_data_pinned_bytes{instance="n1"}', values: 120x30 }
      - { series: 'weir_data_charged_bytes{instance="n1"}', values: 50x9 101x9 50x10 }
      - { series: 'weir_memory_limit_bytes{instance="n1"}', values: 100x30 }
      - { series: 'weir_commits_refused_total{instance="n1",shard="0"}', values: 0x9 5+5x9 50x10 }
      - { series: 'weir_ids_refused_total{instance="n1",shard="0"}', values: 0x7 5+5x1 10x20 }
      - { series: 'weir_group_waiting_for_memory{instance="n1",shard="0",stream="s",group="g"}', values: 0x9 1x9 0x10 }
    alert_rule_test:
      - eval_time: 9m
        alertname: WeirMemoryHigh
        exp_alerts: []
      - eval_time: 9m
        alertname: WeirOutOfMemory
        exp_alerts: []
      - eval_time: 9m
        alertname: WeirIdsRefused
        exp_alerts:
          - exp_labels: { severity: warning, instance: n1, shard: "0" }
            exp_annotations:
              summary: "Shard 0: n1 has too little free memory for a stream's new ids; delete data or raise maxmemory"
              runbook_url: docs/runbooks.md#weiridsrefused
      - eval_time: 12m
        alertname: WeirIdsRefused
        exp_alerts: []
      - eval_time: 11m
        alertname: WeirOutOfMemory
        exp_alerts:
          - exp_labels: { severity: critical, instance: n1 }
            exp_annotations:
              summary: "n1 refuses writes for lack of memory; delete data or raise maxmemory"
              runbook_url: docs/runbooks.md#weiroutofmemory
      - eval_time: 11m
        alertname: WeirCommitsRefused
        exp_alerts:
          - exp_labels: { severity: critical, instance: n1, shard: "0" }
            exp_annotations:
              summary: "Shard 0: jobs cannot commit, because n1 is full; free memory or disk space"
              runbook_url: docs/runbooks.md#weircommitsrefused
      - eval_time: 14m
        alertname: WeirGroupWaitsForMemory
        exp_alerts:
          - exp_labels: { severity: warning, instance: n1, shard: "0", stream: s, group: g }
            exp_annotations:
              summary: "Stream s, group g: new jobs wait, because pending ones use its share of memory; see weir pending"
              runbook_url: docs/runbooks.md#weirgroupwaitsformemory
      - eval_time: 22m
        alertname: WeirOutOfMemory
        exp_alerts: []
      - eval_time: 22m
        alertname: WeirCommitsRefused
        exp_alerts: []
      - eval_time: 22m
        alertname: WeirGroupWaitsForMemory
        exp_alerts: []

  # The query of docs/containers.md, before and after the first worker has created the group.
  - interval: 1m
    input_series:
      - { series: 'weir_group_wanted_slots{stream="emails"}', values: 30 stale }
      - { series: 'weir_group_wanted_slots{stream="emails",group="workers"}', values: _ 4 }
    promql_expr_test:
      - expr: max(weir_group_wanted_slots{stream="emails", group=~"workers|"})
        eval_time: 0m
        exp_samples: [{ labels: "{}", value: 30 }]
      - expr: max(weir_group_wanted_slots{stream="emails", group=~"workers|"})
        eval_time: 1m
        exp_samples: [{ labels: "{}", value: 4 }]
