# Unit tests of the alerts: `promtool test rules deploy/monitoring/rules_test.yaml`.
# They query the series ALERTS, so that each check also shows that no other alert fires.
rule_files: [rules.yaml]
evaluation_interval: 1m
tests:

  - name: a healthy cluster raises no alert
    interval: 1m
    input_series:
      - &up {series: 'up{job="wdrip", instance="a"}', values: 1x800}
      - &running {series: 'wdrip_cluster_phase{job="wdrip", instance="a", cluster="k8s", phase="Running"}', values: 1x800}
      - &observed {series: 'wdrip_cluster_observed_timestamp_seconds{job="wdrip", instance="a", cluster="k8s"}', values: 0+60x800}
      - {series: 'wdrip_clusters_listed_timestamp_seconds{job="wdrip", instance="a"}', values: 0+60x90}
      - {series: 'wdrip_cluster_managed{job="wdrip", instance="a", cluster="k8s"}', values: 1x90}
      - {series: 'wdrip_cluster_approval_needed{job="wdrip", instance="a", cluster="k8s"}', values: 0x90}
      - {series: 'wdrip_cluster_backups_healthy{job="wdrip", instance="a", cluster="k8s"}', values: 1x90}
      - {series: 'wdrip_cluster_healthy{job="wdrip", instance="a", cluster="k8s"}', values: 1x90}
      - {series: 'wdrip_cluster_paused{job="wdrip", instance="a", cluster="k8s"}', values: 0x90}
      - {series: 'wdrip_api_server_up{job="wdrip", instance="a", cluster="k8s"}', values: 1x90}
      - {series: 'wdrip_masters_desired{job="wdrip", instance="a", cluster="k8s"}', values: 3x90}
      - {series: 'wdrip_masters_ready{job="wdrip", instance="a", cluster="k8s"}', values: 3x90}
      - {series: 'wdrip_certificate_expiry_timestamp_seconds{job="wdrip", instance="a", cluster="k8s"}', values: 1900800x90}
      - {series: 'wdrip_ca_expiry_timestamp_seconds{job="wdrip", instance="a", cluster="k8s"}', values: 15638400x90}
      - {series: 'wdrip_etcd_observed_timestamp_seconds{job="wdrip", instance="a", cluster="k8s"}', values: 0x90}
      - {series: 'wdrip_etcd_in_use_bytes{job="wdrip", instance="a", cluster="k8s"}', values: 69x90}
      - {series: 'wdrip_etcd_limit_bytes{job="wdrip", instance="a", cluster="k8s"}', values: 100x90}
      - {series: 'wdrip_etcd_full{job="wdrip", instance="a", cluster="k8s"}', values: 0x90}
      - {series: 'wdrip_etcd_corrupt{job="wdrip", instance="a", cluster="k8s"}', values: 0x90}
      - {series: 'wdrip_etcd_different_members{job="wdrip", instance="a", cluster="k8s"}', values: 0x90}
      - {series: 'wdrip_node_pool_desired{job="wdrip", instance="a", cluster="k8s", pool="blue"}', values: 2x90}
      - {series: 'wdrip_node_pool_ready{job="wdrip", instance="a", cluster="k8s", pool="blue"}', values: 2x90}
    promql_expr_test:
      - expr: &firing count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 90m
        exp_samples: []

  - name: one worker of two is down, then both
    interval: 1m
    input_series:
      - {series: 'up{job="wdrip", instance="a"}', values: 0x30}
      - {series: 'up{job="wdrip", instance="b"}', values: 1x9 0x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 14m
        exp_samples: []
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="WdripWorkersDown"}', value: 1}

  - name: no worker is discovered
    interval: 1m
    input_series:
      - {series: 'up{job="wdrip", instance="a"}', values: 1x9 stale}
    promql_expr_test:
      - expr: *firing
        eval_time: 14m
        exp_samples: []
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="WdripWorkersDown"}', value: 1}

  - name: Temporal is unreachable
    interval: 1m
    input_series:
      - *up
      - {series: 'wdrip_clusters_listed_timestamp_seconds{job="wdrip", instance="a"}', values: 0+60x5 300x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples: []
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="WdripTemporalUnreachable"}', value: 1}

  - name: passes become late
    interval: 1m
    input_series:
      - *up
      - {series: 'wdrip_pass_delay_bucket{job="wdrip", instance="a", le="30"}', values: 0+10x30 300x60}
      - {series: 'wdrip_pass_delay_bucket{job="wdrip", instance="a", le="60"}', values: 0+10x90}
      - {series: 'wdrip_pass_delay_bucket{job="wdrip", instance="a", le="+Inf"}', values: 0+10x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 45m
        exp_samples: []
      - expr: *firing
        eval_time: 50m
        exp_samples:
          - {labels: '{alertname="WdripPassesLate"}', value: 1}

  - name: two workers report one approval
    interval: 1m
    input_series:
      - *up
      - *running
      - *observed
      - {series: 'wdrip_cluster_approval_needed{job="wdrip", instance="a", cluster="k8s"}', values: 0 1 0}
      - {series: 'wdrip_cluster_approval_needed{job="wdrip", instance="b", cluster="k8s"}', values: 0 1 0}
    promql_expr_test:
      - expr: *firing
        eval_time: 0m
        exp_samples: []
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="WdripApprovalNeeded"}', value: 1}
      - expr: *firing
        eval_time: 2m
        exp_samples: []
    alert_rule_test:
      - alertname: WdripApprovalNeeded
        eval_time: 1m
        exp_alerts:
          - exp_labels: {job: wdrip, cluster: k8s, severity: critical}
            exp_annotations:
              summary: Cluster k8s has lost its quorum, and its recovery waits for `wdrip approve -n k8s`.
              runbook_url: docs/operations/runbook.md#wdripapprovalneeded

  - name: the API server is down
    interval: 1m
    input_series:
      - *up
      - *running
      - *observed
      - {series: 'wdrip_api_server_up{job="wdrip", instance="a", cluster="k8s"}', values: 0x20}
      - {series: 'wdrip_cluster_healthy{job="wdrip", instance="a", cluster="k8s"}', values: 0x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="WdripApiServerDown"}', value: 1}
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="WdripApiServerDown"}', value: 1}
          - {labels: '{alertname="WdripClusterUnhealthy"}', value: 1}

  - name: the worker that the cluster has left raises no alert
    interval: 1m
    input_series:
      - *up
      - *running
      - {series: 'wdrip_cluster_observed_timestamp_seconds{job="wdrip", instance="a", cluster="k8s"}', values: 0x30}
      - {series: 'wdrip_api_server_up{job="wdrip", instance="a", cluster="k8s"}', values: 0x30}
      - {series: 'wdrip_node_pool_desired{job="wdrip", instance="a", cluster="k8s", pool="deleted"}', values: 2x40}
      - {series: 'wdrip_node_pool_ready{job="wdrip", instance="a", cluster="k8s", pool="deleted"}', values: 0x40}
      - {series: 'wdrip_cluster_observed_timestamp_seconds{job="wdrip", instance="b", cluster="k8s"}', values: _ 60+60x40}
      - {series: 'wdrip_api_server_up{job="wdrip", instance="b", cluster="k8s"}', values: _ 1x40}
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples: []
      - expr: *firing
        eval_time: 35m
        exp_samples: []

  - name: an alert stays pending while the passes move between workers
    interval: 1m
    input_series:
      - *up
      - *running
      - {series: 'wdrip_cluster_observed_timestamp_seconds{job="wdrip", instance="a", cluster="k8s"}', values: 0 0 120 120 240 240}
      - {series: 'wdrip_api_server_up{job="wdrip", instance="a", cluster="k8s"}', values: 0x5}
      - {series: 'wdrip_cluster_observed_timestamp_seconds{job="wdrip", instance="b", cluster="k8s"}', values: _ 60 60 180 180 300}
      - {series: 'wdrip_api_server_up{job="wdrip", instance="b", cluster="k8s"}', values: _ 0x4}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="WdripApiServerDown"}', value: 1}

  - name: an alert outlasts the restart of a worker
    interval: 1m
    input_series:
      - *up
      - *running
      - {series: 'wdrip_cluster_observed_timestamp_seconds{job="wdrip", instance="a", cluster="k8s"}', values: 0+60x6 stale _x3 660+60x5}
      - {series: 'wdrip_api_server_up{job="wdrip", instance="a", cluster="k8s"}', values: 0x6 stale _x3 0x5}
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples:
          - {labels: '{alertname="WdripApiServerDown"}', value: 1}
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="WdripApiServerDown"}', value: 1}

  - name: the alerts of a deleted cluster end at once
    interval: 1m
    input_series:
      - *up
      - {series: 'wdrip_cluster_phase{job="wdrip", instance="a", cluster="k8s", phase="Running"}', values: 1x6 stale}
      - {series: 'wdrip_cluster_observed_timestamp_seconds{job="wdrip", instance="a", cluster="k8s"}', values: 0+60x6 stale}
      - {series: 'wdrip_api_server_up{job="wdrip", instance="a", cluster="k8s"}', values: 0x6 stale}
      - {series: 'wdrip_etcd_observed_timestamp_seconds{job="wdrip", instance="a", cluster="k8s"}', values: 0x6 stale}
      - {series: 'wdrip_etcd_full{job="wdrip", instance="a", cluster="k8s"}', values: 1x6 stale}
      - {series: 'wdrip_etcd_corrupt{job="wdrip", instance="a", cluster="k8s"}', values: 0x6 stale}
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="WdripApiServerDown"}', value: 1}
          - {labels: '{alertname="WdripEtcdRejectsWrites"}', value: 1}
      - expr: *firing
        eval_time: 7m
        exp_samples: []
      - expr: *firing
        eval_time: 30m
        exp_samples: []

  - name: the workflow was terminated
    interval: 1m
    input_series:
      - *up
      - {series: 'wdrip_cluster_managed{job="wdrip", instance="a", cluster="k8s"}', values: 1 0x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="WdripClusterUnmanaged"}', value: 1}

  - name: passes fail
    interval: 1m
    input_series:
      - *up
      - *running
      - {series: 'wdrip_cluster_observed_timestamp_seconds{job="wdrip", instance="a", cluster="k8s"}', values: 0x9 stale}
    promql_expr_test:
      - expr: *firing
        eval_time: 19m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="WdripClusterNotObserved"}', value: 1}

  - name: a recovery does not end
    interval: 1m
    input_series:
      - *up
      - {series: 'wdrip_cluster_phase{job="wdrip", instance="a", cluster="k8s", phase="Recovering"}', values: 1x70}
    promql_expr_test:
      - expr: *firing
        eval_time: 59m
        exp_samples: []
      - expr: *firing
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="WdripOperationStuck"}', value: 1}
    alert_rule_test:
      - alertname: WdripOperationStuck
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: wdrip, cluster: k8s, phase: Recovering, severity: warning}
            exp_annotations:
              summary: Cluster k8s has been Recovering for over an hour.
              runbook_url: docs/operations/runbook.md#wdripoperationstuck

  - name: steps interrupt the wait of a circuit breaker
    interval: 1m
    input_series:
      - *up
      - *running
      - *observed
      - {series: 'wdrip_cluster_operation{job="wdrip", instance="a", cluster="k8s", operation="Brake"}', values: 1 1 stale 1 1 1 stale}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="WdripCircuitBreakerTripped"}', value: 1}
      - expr: *firing
        eval_time: 9m
        exp_samples: []

  - name: wdrip waits for a user
    interval: 1m
    input_series:
      - *up
      - *running
      - *observed
      - {series: 'wdrip_cluster_action_needed{job="wdrip", instance="a", cluster="k8s"}', values: 1x15 0}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="WdripActionNeeded"}', value: 1}
      - expr: *firing
        eval_time: 16m
        exp_samples: []

  - name: a pause is forgotten
    interval: 1m
    input_series:
      - *up
      - *running
      - *observed
      - {series: 'wdrip_cluster_paused{job="wdrip", instance="a", cluster="k8s"}', values: 1x730}
    promql_expr_test:
      - expr: *firing
        eval_time: 11h59m
        exp_samples: []
      - expr: *firing
        eval_time: 12h
        exp_samples:
          - {labels: '{alertname="WdripClusterPausedTooLong"}', value: 1}

  - name: a master is missing
    interval: 1m
    input_series:
      - *up
      - *running
      - *observed
      - {series: 'wdrip_masters_desired{job="wdrip", instance="a", cluster="k8s"}', values: 3x40}
      - {series: 'wdrip_masters_ready{job="wdrip", instance="a", cluster="k8s"}', values: 2x40}
    promql_expr_test:
      - expr: *firing
        eval_time: 29m
        exp_samples: []
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="WdripMastersNotReady"}', value: 1}

  - name: a pool lacks Nodes until it is deleted
    interval: 1m
    input_series:
      - *up
      - *running
      - *observed
      - {series: 'wdrip_node_pool_desired{job="wdrip", instance="a", cluster="k8s", pool="blue"}', values: 3x30 stale}
      - {series: 'wdrip_node_pool_ready{job="wdrip", instance="a", cluster="k8s", pool="blue"}', values: 1x30 stale}
    promql_expr_test:
      - expr: *firing
        eval_time: 29m
        exp_samples: []
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="WdripNodePoolNotReady"}', value: 1}
      - expr: *firing
        eval_time: 31m
        exp_samples: []
    alert_rule_test:
      - alertname: WdripNodePoolNotReady
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: wdrip, cluster: k8s, pool: blue, severity: warning}
            exp_annotations:
              summary: Node pool blue of cluster k8s has fewer ready Nodes (1) than desired.
              runbook_url: docs/operations/runbook.md#wdripnodepoolnotready

  - name: backups fail for changing reasons
    interval: 1m
    input_series:
      - *up
      - *running
      - *observed
      - {series: 'wdrip_cluster_backups_healthy{job="wdrip", instance="a", cluster="k8s", reason="BackupFailed"}', values: 0x7 stale}
      - {series: 'wdrip_cluster_backups_healthy{job="wdrip", instance="a", cluster="k8s", reason="BackupTooOld"}', values: _x8 0x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 14m
        exp_samples: []
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="WdripBackupsUnhealthy"}', value: 1}

  - name: the recording stops, and resumes
    interval: 1m
    input_series:
      - *up
      - *running
      - *observed
      - {series: 'wdrip_recoverable_since_timestamp_seconds{job="wdrip", instance="a", cluster="k8s"}', values: 0x20}
      - {series: 'wdrip_newest_delta_timestamp_seconds{job="wdrip", instance="a", cluster="k8s"}', values: 60x20}
      - {series: 'wdrip_cluster_backups_healthy{job="wdrip", instance="a", cluster="k8s", reason="RecordingBehind"}', values: _x6 0x6 stale}
    alert_rule_test:
      - alertname: WdripRecordingBehind
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: wdrip, cluster: k8s, severity: warning}
            exp_annotations:
              summary: The newest delta of cluster k8s is 10m 0s old.
              description: The newest recoverable range is 1970-01-01 00:00:00 +0000 UTC to 1970-01-01 00:01:00 +0000 UTC.
              runbook_url: docs/operations/runbook.md#wdriprecordingbehind
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples: []
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="WdripRecordingBehind"}', value: 1}
      - expr: *firing
        eval_time: 14m
        exp_samples: []

  - name: certificates expire, and one is renewed
    interval: 1m
    input_series:
      - *up
      - *running
      - *observed
      - {series: 'wdrip_certificate_expiry_timestamp_seconds{job="wdrip", instance="a", cluster="k8s"}', values: 1728000x60 31536000}
      - {series: 'wdrip_ca_expiry_timestamp_seconds{job="wdrip", instance="a", cluster="k8s"}', values: 15465600x70}
    promql_expr_test:
      - expr: *firing
        eval_time: 59m
        exp_samples: []
      - expr: *firing
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="WdripCertificatesExpiring"}', value: 1}
          - {labels: '{alertname="WdripCaExpiring"}', value: 1}
      - expr: *firing
        eval_time: 61m
        exp_samples:
          - {labels: '{alertname="WdripCaExpiring"}', value: 1}

  - name: etcd is nearly full
    interval: 1m
    input_series:
      - *up
      - *running
      - *observed
      - {series: 'wdrip_etcd_observed_timestamp_seconds{job="wdrip", instance="a", cluster="k8s"}', values: 0+60x20}
      - {series: 'wdrip_etcd_in_use_bytes{job="wdrip", instance="a", cluster="k8s"}', values: 75x20}
      - {series: 'wdrip_etcd_limit_bytes{job="wdrip", instance="a", cluster="k8s"}', values: 100x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 14m
        exp_samples: []
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="WdripEtcdNearlyFull"}', value: 1}
    alert_rule_test:
      - alertname: WdripEtcdNearlyFull
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: wdrip, cluster: k8s, severity: warning}
            exp_annotations:
              summary: etcd of cluster k8s uses 75% of its limit.
              runbook_url: docs/operations/runbook.md#wdripetcdnearlyfull

  - name: etcd is corrupt
    interval: 1m
    input_series:
      - *up
      - *running
      - *observed
      - {series: 'wdrip_etcd_observed_timestamp_seconds{job="wdrip", instance="a", cluster="k8s"}', values: 0+60x20}
      - {series: 'wdrip_etcd_full{job="wdrip", instance="a", cluster="k8s"}', values: 0x20}
      - {series: 'wdrip_etcd_corrupt{job="wdrip", instance="a", cluster="k8s"}', values: 1x20}
      - {series: 'wdrip_etcd_different_members{job="wdrip", instance="a", cluster="k8s"}', values: 1x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="WdripEtcdRejectsWrites"}', value: 1}
          - {labels: '{alertname="WdripEtcdDataDiffers"}', value: 1}
