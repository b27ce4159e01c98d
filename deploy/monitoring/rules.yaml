# Prometheus rules for wdrip: see docs/reference/metrics.md. The names of the scrape jobs must begin with `wdrip`.
groups:
  - name: wdrip
    rules:
      # Any worker may run a cluster's next pass, so several can serve series of one cluster. These two rules
      # select the worker with the newest observation. The range bridges the restart of a worker.
      - record: instance_cluster:wdrip_cluster_observed_timestamp_seconds:latest
        expr: |
          topk by (job, cluster) (1, last_over_time(wdrip_cluster_observed_timestamp_seconds[10m]))
          and on (job, cluster) wdrip_cluster_phase{phase="Running"}
      - record: instance_cluster:wdrip_etcd_observed_timestamp_seconds:latest
        expr: |
          topk by (job, cluster) (1, last_over_time(wdrip_etcd_observed_timestamp_seconds[10m]))
          and on (job, cluster) wdrip_cluster_phase{phase="Running"}

      # One series for each cluster or pool, whichever worker observed it last.
      - record: cluster:wdrip_cluster_healthy:latest
        expr: |
          max by (job, cluster) (last_over_time(wdrip_cluster_healthy[10m])
            and on (job, instance, cluster) instance_cluster:wdrip_cluster_observed_timestamp_seconds:latest)
      - record: cluster:wdrip_cluster_action_needed:latest
        expr: |
          max by (job, cluster) (last_over_time(wdrip_cluster_action_needed[10m])
            and on (job, instance, cluster) instance_cluster:wdrip_cluster_observed_timestamp_seconds:latest)
      - record: cluster:wdrip_cluster_paused:latest
        expr: |
          max by (job, cluster) (last_over_time(wdrip_cluster_paused[10m])
            and on (job, instance, cluster) instance_cluster:wdrip_cluster_observed_timestamp_seconds:latest)
      - record: cluster:wdrip_api_server_up:latest
        expr: |
          max by (job, cluster) (last_over_time(wdrip_api_server_up[10m])
            and on (job, instance, cluster) instance_cluster:wdrip_cluster_observed_timestamp_seconds:latest)
      - record: cluster:wdrip_masters_desired:latest
        expr: |
          max by (job, cluster) (last_over_time(wdrip_masters_desired[10m])
            and on (job, instance, cluster) instance_cluster:wdrip_cluster_observed_timestamp_seconds:latest)
      - record: cluster:wdrip_masters_ready:latest
        expr: |
          max by (job, cluster) (last_over_time(wdrip_masters_ready[10m])
            and on (job, instance, cluster) instance_cluster:wdrip_cluster_observed_timestamp_seconds:latest)
      - record: cluster:wdrip_certificate_expiry_timestamp_seconds:latest
        expr: |
          max by (job, cluster) (last_over_time(wdrip_certificate_expiry_timestamp_seconds[10m])
            and on (job, instance, cluster) instance_cluster:wdrip_cluster_observed_timestamp_seconds:latest)
      - record: cluster:wdrip_ca_expiry_timestamp_seconds:latest
        expr: |
          max by (job, cluster) (last_over_time(wdrip_ca_expiry_timestamp_seconds[10m])
            and on (job, instance, cluster) instance_cluster:wdrip_cluster_observed_timestamp_seconds:latest)
      - record: cluster:wdrip_etcd_in_use_bytes:latest
        expr: |
          max by (job, cluster) (last_over_time(wdrip_etcd_in_use_bytes[10m])
            and on (job, instance, cluster) instance_cluster:wdrip_etcd_observed_timestamp_seconds:latest)
      - record: cluster:wdrip_etcd_limit_bytes:latest
        expr: |
          max by (job, cluster) (last_over_time(wdrip_etcd_limit_bytes[10m])
            and on (job, instance, cluster) instance_cluster:wdrip_etcd_observed_timestamp_seconds:latest)
      - record: cluster:wdrip_etcd_full:latest
        expr: |
          max by (job, cluster) (last_over_time(wdrip_etcd_full[10m])
            and on (job, instance, cluster) instance_cluster:wdrip_etcd_observed_timestamp_seconds:latest)
      - record: cluster:wdrip_etcd_corrupt:latest
        expr: |
          max by (job, cluster) (last_over_time(wdrip_etcd_corrupt[10m])
            and on (job, instance, cluster) instance_cluster:wdrip_etcd_observed_timestamp_seconds:latest)
      - record: cluster:wdrip_etcd_different_members:latest
        expr: |
          max by (job, cluster) (last_over_time(wdrip_etcd_different_members[10m])
            and on (job, instance, cluster) instance_cluster:wdrip_etcd_observed_timestamp_seconds:latest)
      # Without a range, so that a deleted pool is gone at once.
      - record: cluster_pool:wdrip_node_pool_desired:latest
        expr: |
          max by (job, cluster, pool) (wdrip_node_pool_desired
            and on (job, instance, cluster) instance_cluster:wdrip_cluster_observed_timestamp_seconds:latest)
      - record: cluster_pool:wdrip_node_pool_machines:latest
        expr: |
          max by (job, cluster, pool) (wdrip_node_pool_machines
            and on (job, instance, cluster) instance_cluster:wdrip_cluster_observed_timestamp_seconds:latest)
      - record: cluster_pool:wdrip_node_pool_ready:latest
        expr: |
          max by (job, cluster, pool) (wdrip_node_pool_ready
            and on (job, instance, cluster) instance_cluster:wdrip_cluster_observed_timestamp_seconds:latest)

      - alert: WdripWorkersDown
        expr: max by (job) (up{job=~"wdrip.*"}) == 0 or absent(up{job=~"wdrip.*"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: No worker of wdrip responds, so no cluster is healed or backed up.
          runbook_url: docs/operations/runbook.md#wdripworkersdown

      - alert: WdripTemporalUnreachable
        expr: time() - max by (job) (wdrip_clusters_listed_timestamp_seconds) > 180
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No worker of wdrip can list the clusters in Temporal.
          runbook_url: docs/operations/runbook.md#wdriptemporalunreachable

      - alert: WdripPassesLate
        expr: histogram_quantile(0.9, sum by (job, le) (rate(wdrip_pass_delay_bucket[15m]))) > 30
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: More than a tenth of wdrip's reconcile passes begin over 30 s late.
          runbook_url: docs/operations/runbook.md#wdrippasseslate

      - alert: WdripApprovalNeeded
        expr: max by (job, cluster) (wdrip_cluster_approval_needed) == 1
        labels: {severity: critical}
        annotations:
          summary: Cluster {{ $labels.cluster }} has lost its quorum, and its recovery waits for `wdrip approve -n {{ $labels.cluster }}`.
          runbook_url: docs/operations/runbook.md#wdripapprovalneeded

      - alert: WdripApiServerDown
        expr: cluster:wdrip_api_server_up:latest == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The API server of cluster {{ $labels.cluster }} is down.
          runbook_url: docs/operations/runbook.md#wdripapiserverdown

      - alert: WdripClusterUnmanaged
        expr: max by (job, cluster) (wdrip_cluster_managed) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The workflow of cluster {{ $labels.cluster }} was terminated, so nothing heals the cluster.
          runbook_url: docs/operations/runbook.md#wdripclusterunmanaged

      - alert: WdripClusterNotObserved
        expr: |
          max by (job, cluster) (wdrip_cluster_phase{phase="Running"})
          unless on (job, cluster) (time() - instance_cluster:wdrip_cluster_observed_timestamp_seconds:latest < 600)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: wdrip cannot observe cluster {{ $labels.cluster }}.
          runbook_url: docs/operations/runbook.md#wdripclusternotobserved

      - alert: WdripClusterUnhealthy
        expr: cluster:wdrip_cluster_healthy:latest == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Cluster {{ $labels.cluster }} is unhealthy; `wdrip status {{ $labels.cluster }}` says why.
          runbook_url: docs/operations/runbook.md#wdripclusterunhealthy

      - alert: WdripActionNeeded
        expr: cluster:wdrip_cluster_action_needed:latest == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Cluster {{ $labels.cluster }} needs your action; `wdrip status {{ $labels.cluster }}` says which.
          runbook_url: docs/operations/runbook.md#wdripactionneeded

      - alert: WdripOperationStuck
        expr: max by (job, cluster, phase) (wdrip_cluster_phase{phase!="Running"})
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Cluster {{ $labels.cluster }} has been {{ $labels.phase }} for over an hour.
          runbook_url: docs/operations/runbook.md#wdripoperationstuck

      - alert: WdripCircuitBreakerTripped
        # Steps that the circuit breaker allows interrupt the wait.
        expr: |
          max by (job, cluster) (last_over_time(wdrip_cluster_operation{operation="Brake"}[3m]))
          and on (job, cluster) wdrip_cluster_phase{phase="Running"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: So many machines of cluster {{ $labels.cluster }} have failed that wdrip does not replace them.
          runbook_url: docs/operations/runbook.md#wdripcircuitbreakertripped

      - alert: WdripClusterPausedTooLong
        expr: cluster:wdrip_cluster_paused:latest == 1
        for: 12h
        labels: {severity: warning}
        annotations:
          summary: Cluster {{ $labels.cluster }} has been paused for over 12 hours.
          runbook_url: docs/operations/runbook.md#wdripclusterpausedtoolong

      - alert: WdripMastersNotReady
        expr: cluster:wdrip_masters_ready:latest < cluster:wdrip_masters_desired:latest
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Cluster {{ $labels.cluster }} has fewer ready masters ({{ $value }}) than desired.
          runbook_url: docs/operations/runbook.md#wdripmastersnotready

      - alert: WdripNodePoolNotReady
        expr: cluster_pool:wdrip_node_pool_ready:latest < cluster_pool:wdrip_node_pool_desired:latest
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Node pool {{ $labels.pool }} of cluster {{ $labels.cluster }} has fewer ready Nodes ({{ $value }}) than desired.
          runbook_url: docs/operations/runbook.md#wdripnodepoolnotready

      - alert: WdripBackupsUnhealthy
        expr: max by (job, cluster) (wdrip_cluster_backups_healthy) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The backups of cluster {{ $labels.cluster }} do not meet its policy.
          runbook_url: docs/operations/runbook.md#wdripbackupsunhealthy

      - alert: WdripRecordingBehind
        expr: |
          (time() - max by (job, cluster) (wdrip_newest_delta_timestamp_seconds))
          and on (job, cluster) wdrip_cluster_backups_healthy{reason="RecordingBehind"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The newest delta of cluster {{ $labels.cluster }} is {{ $value | humanizeDuration }} old.
          description: >-
            {{ $cluster := printf "{job=%q, cluster=%q}" $labels.job $labels.cluster -}}
            {{ with printf "max(wdrip_recoverable_since_timestamp_seconds%s)" $cluster | query -}}
            The newest recoverable range is {{ . | first | value | humanizeTimestamp }} to
            {{ printf "max(wdrip_newest_delta_timestamp_seconds%s)" $cluster | query | first | value | humanizeTimestamp }}.
            {{- else }}Only snapshots can be recovered.{{ end }}
          runbook_url: docs/operations/runbook.md#wdriprecordingbehind

      - alert: WdripCertificatesExpiring
        expr: cluster:wdrip_certificate_expiry_timestamp_seconds:latest - time() < 21 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: A certificate of cluster {{ $labels.cluster }} expires within 21 days, and has not been renewed.
          runbook_url: docs/operations/runbook.md#wdripcertificatesexpiring

      - alert: WdripCaExpiring
        expr: cluster:wdrip_ca_expiry_timestamp_seconds:latest - time() < 180 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: A CA of cluster {{ $labels.cluster }} expires within 180 days, and must be rotated.
          runbook_url: docs/operations/runbook.md#wdripcaexpiring

      - alert: WdripEtcdNearlyFull
        expr: cluster:wdrip_etcd_in_use_bytes:latest / cluster:wdrip_etcd_limit_bytes:latest >= 0.7
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: etcd of cluster {{ $labels.cluster }} uses {{ $value | humanizePercentage }} of its limit.
          runbook_url: docs/operations/runbook.md#wdripetcdnearlyfull

      - alert: WdripEtcdRejectsWrites
        expr: cluster:wdrip_etcd_full:latest + cluster:wdrip_etcd_corrupt:latest > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: etcd of cluster {{ $labels.cluster }} is full or corrupt, and rejects writes.
          runbook_url: docs/operations/runbook.md#wdripetcdrejectswrites

      - alert: WdripEtcdDataDiffers
        expr: cluster:wdrip_etcd_different_members:latest > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The etcd members of cluster {{ $labels.cluster }} have different data.
          runbook_url: docs/operations/runbook.md#wdripetcddatadiffers
