# The cases that span days, evaluated once an hour. See alerts.test.yml.
rule_files: [alerts.yml]
evaluation_interval: 1h
tests:
  - interval: 1h
    input_series:
      - { series: 'weir_format_level{instance="n1"}', values: 3x400 }
      - { series: 'weir_format_level_max{instance="n1"}', values: 3x199 4x200 }
    alert_rule_test:
      - eval_time: 199h
        alertname: WeirUpgradeNotFinalized
        exp_alerts: []
      - eval_time: 367h
        alertname: WeirUpgradeNotFinalized
        exp_alerts: []
      - eval_time: 368h
        alertname: WeirUpgradeNotFinalized
        exp_alerts:
          - exp_labels: { severity: info, instance: n1 }
            exp_annotations:
              summary: "The cluster is still at format level 3; upgrade every node, then run weir upgrade finalize"
              runbook_url: docs/runbooks.md#weirupgradenotfinalized

  - interval: 1h
    input_series:
      - { series: 'weir_tls_certificate_expiry_timestamp_seconds{instance="n1",file="ca",subject="CN=root"}', values: 1296000x48 }
      - { series: 'weir_tls_certificate_expiry_timestamp_seconds{instance="no-tls"}', values: 0x48 }
    alert_rule_test:
      - eval_time: 24h
        alertname: WeirCertificateExpiring
        exp_alerts: []
      - eval_time: 48h
        alertname: WeirCertificateExpiring
        exp_alerts:
          - exp_labels: { severity: warning, instance: n1, file: ca, subject: "CN=root" }
            exp_annotations:
              summary: "n1: the certificate CN=root in the ca file expires in 13 days"
              runbook_url: docs/runbooks.md#weircertificateexpiring

  - interval: 1h
    input_series:
      - { series: 'weir_backup_timestamp_seconds{job="weir",cluster="a",instance="n1"}', values: 0 3600x9 0x50 }
      - { series: 'weir_backup_timestamp_seconds{job="weir",cluster="a",instance="n2"}', values: 0x19 72000x5 0x35 }
      - { series: 'weir_backup_timestamp_seconds{job="weir",cluster="never"}', values: 0x60 }
      - { series: 'weir_backup_timestamp_seconds{job="weir",cluster="archived"}', values: 3600x60 }
      - { series: 'weir_archive_enabled{job="weir",cluster="archived"}', values: 1x60 }
    alert_rule_test:
      - eval_time: 46h
        alertname: WeirBackupOld
        exp_alerts: []
      - eval_time: 47h
        alertname: WeirBackupOld
        exp_alerts:
          - exp_labels: { severity: warning, job: weir, cluster: a }
            exp_annotations:
              summary: "The newest backup is 1d 3h 0m 0s old, and the cluster has no archive"
              runbook_url: docs/runbooks.md#weirbackupold

  # The archive of a cluster in another namespace does not replace a backup.
  - interval: 1h
    input_series:
      - series: 'weir_backup_timestamp_seconds{job="weir-nodes",namespace="a",service="weir-nodes",endpoint="admin",container="weir",pod="weir-0",node="host-0",instance="weir-0"}'
        values: 3600x60
      - series: 'weir_archive_enabled{job="weir-nodes",namespace="b",service="weir-nodes",endpoint="admin",container="weir",pod="weir-0",node="host-0",instance="weir-0"}'
        values: 1x60
    alert_rule_test:
      - eval_time: 28h
        alertname: WeirBackupOld
        exp_alerts:
          - exp_labels: { severity: warning, job: weir-nodes, namespace: a, service: weir-nodes }
            exp_annotations:
              summary: "The newest backup is 1d 3h 0m 0s old, and the cluster has no archive"
              runbook_url: docs/runbooks.md#weirbackupold
