# The rules that combine series, with the target labels of the Prometheus operator. See alerts.test.yml.
# The namespaces a and b each hold a cluster, with the same names for their pods and instances.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  # Two entries are dropped while the leader changes. The same group in another database or cluster drops none.
  - interval: 1m
    input_series:
      - series: 'weir_group_dropped_total{job="weir-nodes",namespace="a",service="weir-nodes",endpoint="admin",container="weir",pod="weir-0",node="host-0",instance="weir-0",shard="0",stream="orders",group="billing"}'
        values: 5x9 stale
      - series: 'weir_group_dropped_total{job="weir-nodes",namespace="a",service="weir-nodes",endpoint="admin",container="weir",pod="weir-1",node="host-1",instance="weir-1",shard="0",stream="orders",group="billing"}'
        values: _x10 7x30
      - series: 'weir_group_dropped_total{job="weir-nodes",namespace="a",service="weir-nodes",endpoint="admin",container="weir",pod="weir-1",node="host-1",instance="weir-1",shard="0",stream="orders",group="billing",db="1"}'
        values: 1x40
      - series: 'weir_group_dropped_total{job="weir-nodes",namespace="b",service="weir-nodes",endpoint="admin",container="weir",pod="weir-0",node="host-0",instance="weir-0",shard="0",stream="orders",group="billing"}'
        values: 90x40
    alert_rule_test:
      - eval_time: 9m
        alertname: WeirEntriesDropped
        exp_alerts: []
      - eval_time: 10m
        alertname: WeirEntriesDropped
        exp_alerts:
          - exp_labels: { severity: critical, job: weir-nodes, namespace: a, service: weir-nodes, stream: orders, group: billing }
            exp_annotations:
              summary: "Stream orders, group billing: 2 pending entries were trimmed or deleted before their retry or dead letter. Retain more entries"
              runbook_url: docs/runbooks.md#weirentriesdropped
      - eval_time: 25m
        alertname: WeirEntriesDropped
        exp_alerts: []

  # The node with the newest knowledge decides, and each cluster has one alert.
  - interval: 1m
    input_series:
      - series: 'weir_standby_lag_seconds{job="weir-nodes",namespace="a",service="weir-nodes",endpoint="admin",container="weir",pod="weir-0",node="host-0",instance="weir-0"}'
        values: 1x9 11x30
      - series: 'weir_standby_lag_seconds{job="weir-nodes",namespace="a",service="weir-nodes",endpoint="admin",container="weir",pod="weir-1",node="host-1",instance="weir-1"}'
        values: 60x40
      - series: 'weir_standby_lag_seconds{job="weir-nodes",namespace="b",service="weir-nodes",endpoint="admin",container="weir",pod="weir-0",node="host-0",instance="weir-0"}'
        values: 0x40
      - series: 'weir_standby_role{job="weir-nodes",namespace="a",service="weir-nodes",endpoint="admin",container="weir",pod="weir-0",node="host-0",instance="weir-0",role="yielding"}'
        values: 1x40
      - series: 'weir_standby_role{job="weir-nodes",namespace="a",service="weir-nodes",endpoint="admin",container="weir",pod="weir-1",node="host-1",instance="weir-1",role="yielding"}'
        values: 1x40
    alert_rule_test:
      - eval_time: 9m
        alertname: WeirStandbyBehind
        exp_alerts: []
      - eval_time: 11m
        alertname: WeirStandbyBehind
        exp_alerts:
          - exp_labels: { severity: warning, job: weir-nodes, namespace: a, service: weir-nodes }
            exp_annotations:
              summary: "The standby is 11s behind, which would be lost with the primary; see weir standby status"
              runbook_url: docs/runbooks.md#weirstandbybehind
      - eval_time: 11m
        alertname: WeirStandbyRoleUnfinished
        exp_alerts:
          - exp_labels: { severity: critical, job: weir-nodes, namespace: a, service: weir-nodes, role: yielding }
            exp_annotations:
              summary: "The cluster is yielding, and so is neither a primary nor a standby; see weir standby status"
              runbook_url: docs/runbooks.md#weirstandbyroleunfinished

  # A follower does not count as the leader that has its name in another cluster.
  - interval: 1m
    input_series:
      - series: 'weir_exhausted_entries{job="weir-nodes",namespace="a",service="weir-nodes",endpoint="admin",container="weir",pod="weir-0",node="host-0",instance="weir-0",shard="0"}'
        values: 3x20
      - series: 'weir_raft_serving{job="weir-nodes",namespace="a",service="weir-nodes",endpoint="admin",container="weir",pod="weir-0",node="host-0",instance="weir-0",shard="0"}'
        values: 0x20
      - series: 'weir_raft_serving{job="weir-nodes",namespace="b",service="weir-nodes",endpoint="admin",container="weir",pod="weir-0",node="host-0",instance="weir-0",shard="0"}'
        values: 1x20
    alert_rule_test:
      - eval_time: 15m
        alertname: WeirEntriesExhausted
        exp_alerts: []
