# kuorum's alerts. They need no other rule set: docs/monitoring.md.
groups:
- name: kuorum-availability
  rules:
  # A dead server has only `up`, so the job's name must say what it is. Compose and the manual use `apiserver` and `etcd`.
  # The Helm chart uses NAME and NAME-store, where NAME always contains `kuorum`.
  - record: kuorum:front_end_up
    expr: up{job=~"apiserver|.*kuorum.*", job!~".*-store"}
  - record: kuorum:member_up
    expr: up{job=~"etcd|.*kuorum.*-store"}
  - alert: KuorumAPIDown
    # Service discovery drops the targets of deleted pods, so a job is remembered for a day.
    expr: >-
      group by (cluster, namespace, job) (last_over_time(kuorum:front_end_up[1d]))
      unless group by (cluster, namespace, job) (kuorum:front_end_up == 1)
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: No front-end responds.
      description: Prometheus reaches no front-end of the job {{ $labels.job }}. Start them, and read their logs.
  - alert: KuorumStoreDown
    expr: >-
      group by (cluster, namespace, job) (last_over_time(kuorum:member_up[1d]))
      unless group by (cluster, namespace, job) (kuorum:member_up == 1 unless etcd_server_has_leader == 0)
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: The store has no quorum, or no member responds.
      description: Prometheus reaches no member of the job {{ $labels.job }} that has a leader. Run `kuorum ctl status --cluster`.
  - alert: KuorumFrontEndDown
    expr: kuorum:front_end_up == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: A front-end does not respond.
      description: Prometheus cannot scrape front-end {{ $labels.instance }}. Start it, and read its log.
  - alert: KuorumMemberDown
    expr: kuorum:member_up == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: A member does not respond.
      description: Prometheus cannot scrape member {{ $labels.instance }}. Start it before another one fails, and read its log.
  - alert: KuorumRequestsFail
    # The window is shorter than `for`, so that the errors of one election or restart do not fire it.
    expr: >-
      sum by (cluster, namespace, job) (rate(apiserver_request_total{job=~"apiserver|.*kuorum.*", code=~"5.."}[3m]))
      / sum by (cluster, namespace, job) (rate(apiserver_request_total{job=~"apiserver|.*kuorum.*"}[3m])) > 0.05
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: More than 5 % of the API's requests fail with a server error.
      description: '{{ $value | humanizePercentage }} of the requests to the job {{ $labels.job }} get 5xx. `kuorum ctl top` names the cause.'
  - alert: KuorumProblem
    # Several servers may report the same problem, which is one alert.
    expr: max by (cluster, namespace, job, kind) (kuorum_problems) > 0
    for: 2m
    labels:
      severity: '{{ if match "^(client|configuration|slowness)$" $labels.kind }}warning{{ else }}critical{{ end }}'
    annotations:
      summary: kuorum has diagnosed a problem.
      description: >-
        The job {{ $labels.job }} has a problem of the kind `{{ $labels.kind }}`. Run `kuorum ctl top`, which names it and who is
        affected, and see docs/operations/troubleshooting.md.
- name: kuorum
  rules:
  - alert: KuorumAlarmRaised
    expr: kuorum_alarms > 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: The store has raised NOSPACE or CORRUPT.
      description: Member {{ $labels.instance }} reports an alarm. Run `kuorum ctl alarm list`, and for NOSPACE `kuorum ctl usage`.
  - alert: KuorumEventsRejected
    expr: increase(kuorum_events_rejected_total[10m]) > 0
    labels: {severity: warning}
    annotations:
      summary: The store is almost full, and rejects Events to leave room for other objects.
      description: Member {{ $labels.instance }} rejects Events. `kuorum ctl usage` shows what fills the store.
  - alert: KuorumFollowerFails
    expr: kuorum_follower_fails == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Replication from the leader to a member is stalled.
      description: Replication to member {{ $labels.member }} is stalled. `kuorum ctl status --cluster` has the reason.
  - alert: KuorumMemberStandsStill
    expr: kuorum_stands_still == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: A member cannot catch up.
      description: Member {{ $labels.instance }} is lagging and not catching up. Its /health has the reason.
  - alert: KuorumDiskNearReserve
    expr: kuorum_disk_free_bytes < 4 * kuorum_disk_reserve_bytes
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: A member's disk is almost full.
      description: Member {{ $labels.instance }} has {{ $value | humanize }}B free, and rejects writes when free space is below its reserve.
  - alert: KuorumDiskStalled
    expr: kuorum_disk_stalled == 1
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: A member's disk does not complete an fsync.
      description: Member {{ $labels.instance }} cannot store writes, and no longer counts toward the quorum. Check its disk.
  - alert: KuorumBackupBehind
    # Former leaders have outdated reports.
    expr: min without (instance, pod) (kuorum_backup_lag_seconds) > 60
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: A continuous backup has stopped or cannot keep up.
      description: Backup {{ $labels.backup }} lacks the last {{ $value | humanizeDuration }}. The output of `kuorum ctl backup run` has the reason.
  - alert: KuorumBackupMissing
    # Members forget a backup when they restart.
    expr: count without (instance, pod) (last_over_time(kuorum_backup_lag_seconds[7d])) unless count without (instance, pod) (kuorum_backup_lag_seconds)
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: No member knows of a continuous backup that ran within the last week.
      description: Backup {{ $labels.backup }} has not connected since the members restarted. Start `kuorum ctl backup run`.
  - alert: KuorumClockSkew
    expr: abs(kuorum_member_clock_skew_seconds) > 1 or abs(kuorum_front_end_clock_skew_seconds) > 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: A server's clock differs from the members' clocks.
      description: The clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}. Check its time synchronization.
  - alert: KuorumFileReloadFailed
    expr: kuorum_file_reload_failed == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: A server has not loaded a changed file, and may fail at its next start.
      description: '{{ $labels.instance }} still uses the previous {{ $labels.file }} instead of {{ $labels.path }}. Its log has the reason.'
  - alert: KuorumFrontEndWithoutStore
    expr: kubernetes_healthcheck{name="etcd", type="readyz"} == 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: A front-end reaches no leader.
      description: Front-end {{ $labels.instance }} rejects writes and linearizable reads. Check the members and the network.
  - alert: KuorumResourceNotCached
    expr: kuorum_uncached_resource{reason="memory"} == 1
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: A resource does not fit into a front-end's memory.
      description: Front-end {{ $labels.instance }} serves {{ $labels.resource }} from the store. Delete some, or add memory.
  - alert: KuorumResourceUnloaded
    expr: kuorum_unloaded_resource == 1
    labels: {severity: critical}
    annotations:
      summary: A front-end is closed, because the data does not fit into its memory.
      description: >-
        Front-end {{ $labels.instance }} has no memory for {{ $labels.resource }}. Raise its limit. `kuorum ctl top` says by how
        much, and whether deleting objects would help too.
  - alert: KuorumGrowthRefused
    expr: max without (instance, pod) (kuorum_growth_refused) == 1
    labels: {severity: critical}
    annotations:
      summary: A namespace or a cluster-scoped resource has filled the cluster, and may not grow.
      description: >-
        Writes that add to the {{ $labels.kind }} {{ $labels.name }} get 507, because the {{ $labels.limit }} is nearly used up. Stop
        what creates its objects, and delete some. `kuorum ctl usage` shows which.
  - alert: KuorumCacheOverBudget
    expr: kuorum_heap_bytes > 0.95 * kuorum_heap_budget_bytes
    for: 10m
    labels: {severity: critical}
    annotations:
      summary: The resources that must be cached are outgrowing a front-end's memory.
      description: Front-end {{ $labels.instance }} will soon refuse the namespaces that grow. Add memory, or see `kuorum ctl usage`.
  - alert: KuorumFeatureGateNotBuilt
    expr: kuorum_feature_gate_not_built == 1
    labels: {severity: warning}
    annotations:
      summary: A feature gate is turned on, but has no effect.
      description: Front-end {{ $labels.instance }} does not implement {{ $labels.name }}. Turn it off in all components.
  - alert: KuorumCertificateExpiresSoon
    # A short-lived certificate is due only in the last tenth of its life.
    expr: >-
      kuorum_certificate_expiration_timestamp_seconds - time() < 30 * 86400
      unless kuorum_certificate_expiration_timestamp_seconds - time() > abs(kuorum_certificate_lifetime_seconds) / 10
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: A certificate or CA of a server expires within 30 days.
      description: The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}. Run `kuorum pki rotate`.
  - alert: KuorumCertificateExpiresNow
    expr: >-
      kuorum_certificate_expiration_timestamp_seconds - time() < 2 * 86400
      unless kuorum_certificate_expiration_timestamp_seconds - time() > abs(kuorum_certificate_lifetime_seconds) / 50
    labels: {severity: critical}
    annotations:
      summary: A certificate or CA of a server expires within 2 days, or has expired.
      description: Without a valid {{ $labels.certificate }} certificate, new connections of {{ $labels.instance }} fail. Run `kuorum pki rotate`.
  - alert: KuorumClientCertificateExpiresSoon
    # Prometheus 3 writes a bucket's bound as a float.
    expr: increase(apiserver_client_certificate_expiration_seconds_bucket{le=~"604800(.0)?"}[1h]) > 0
    labels: {severity: warning}
    annotations:
      summary: A client uses a certificate that expires within 7 days.
      description: The log of {{ $labels.instance }} names the user under `client certificate expires`. Run `kuorum pki rotate --kubeconfig FILE`.
  - alert: KuorumClientCertificateExpired
    expr: increase(apiserver_client_certificate_expiration_seconds_bucket{le=~"0(.0)?"}[15m]) > 0
    labels: {severity: critical}
    annotations:
      summary: A client is rejected because its certificate has expired.
      description: The log of {{ $labels.instance }} names the user under `client certificate expired`. Run `kuorum pki rotate --kubeconfig FILE`.
