# Prometheus alert rules for Tidemill. docs/metrics.md describes the metrics; alerts_test.yml tests each rule.
#
# The label `job` names a cluster: scrape each cluster in one scrape job whose name contains "tidemill".
#
# Only the leader exports members, slots and jobs. At a leader change, these series vanish and return with another
# `instance`. Their rules therefore drop `instance` and look back 2 minutes, so that alerts and `for` clocks continue.
groups:
  - name: tidemill-cluster
    rules:
      - alert: TidemillNoLeader
        expr: |
          group by (job) (up{job=~".*tidemill.*"}) unless sum by (job) (tidemill_coordinator_raft_is_leader) == 1
          or absent(up{job=~".*tidemill.*"})
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Prometheus sees no single leader. Without a leader, submissions and checkpoints cannot complete.
          remedy: Check each coordinator's /ready, and start stopped coordinators. Check Prometheus' targets.

      - alert: TidemillClusterStalled
        expr: avg by (job) (tidemill_coordinator_stall_seconds > bool 15) > 0.5
        labels: { severity: critical }
        annotations:
          summary: Most coordinators have waited over 15 s for a leader or a decision. Commands and commits are held up.
          remedy: "`tidemill cluster status` shows the sync times and round trips. See docs/slow-clusters.md."

      - alert: TidemillLeaderUnsteady
        expr: sum by (job) (increase(tidemill_coordinator_leader_epochs_total[10m])) > 5.5
        labels: { severity: warning }
        annotations:
          summary: More than 5 leaderships have begun within 10 minutes. Each one delays checkpoints and rescales.
          remedy: Read the reasons after "leadership ended" in the coordinators' logs. See docs/slow-clusters.md.

      - alert: TidemillServerDown
        expr: up{job=~".*tidemill.*"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: Prometheus cannot scrape {{ $labels.instance }}.
          remedy: Start the server. If it runs, check Prometheus' token and CA file.

      - alert: TidemillCoordinatorAlarm
        expr: tidemill_coordinator_alarms > 0
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.instance }} has an alarm. A machine is sick, a backup is overdue, a clock is wrong,
            a certificate file expires soon, a folder was rolled back, or no task manager is registered.
          remedy: "`tidemill cluster status` shows the alarm and its remedy."

      - alert: TidemillCoordinatorSilent
        # A new leader counts the silence from 0.
        expr: max by (job, name) (last_over_time(tidemill_coordinator_raft_member_silence_seconds[2m])) > 30
        labels: { severity: warning }
        annotations:
          summary: The leader cannot reach {{ $labels.name }}. Another failure may cost the quorum.
          remedy: Start the coordinator, or run `tidemill cluster replace`.

      - alert: TidemillCoordinatorLags
        # With `min`, a former leader's last value cannot keep the clock running.
        expr: min by (job, name) (last_over_time(tidemill_coordinator_raft_member_lag_entries[2m])) > 10000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.name }} lacks more than 10,000 log entries."
          remedy: Check the coordinator's disk and network.

      - alert: TidemillCoordinatorDiskFull
        expr: tidemill_coordinator_disk_full == 1
        labels: { severity: critical }
        annotations:
          summary: The replica of {{ $labels.instance }} has stopped because its disk is full.
          remedy: Free some space, then restart the coordinator.

      - alert: TidemillDiskNearlyFull
        expr: tidemill_coordinator_disk_free_bytes < 2e9 or tidemill_taskmanager_disk_free_bytes < 5e9
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has only {{ $value | humanize }}B of free disk space."
          remedy: Free some space.

      - alert: TidemillCoordinatorDiskSlow
        expr: |
          rate(tidemill_coordinator_raft_sync_duration_seconds_sum[5m])
            / rate(tidemill_coordinator_raft_sync_duration_seconds_count[5m]) > 0.05
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} needs over 50 ms to sync its log. A slow disk delays decisions."
          remedy: Use a faster disk. See docs/slow-clusters.md.

      - alert: TidemillCertificateExpires
        # Renewal starts at half the lifetime. Lower the limit if `security.certificate-lifetime` is 14 days or less.
        expr: |
          tidemill_coordinator_certificate_expiry_timestamp_seconds - time() < 7 * 86400
          or tidemill_taskmanager_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        labels: { severity: warning }
        annotations:
          summary: >-
            The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires within a week.
            Open connections hide that until a restart.
          remedy: Replace the file, or see the server's log for failed renewals.

      - alert: TidemillTaskManagerWithoutLeader
        expr: tidemill_taskmanager_registered == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no leader, and stops its tasks after `taskmanager.orphan-timeout`."
          remedy: Check `coordinator.addresses` and the network.

      - alert: TidemillNoFreeSlots
        # The past counts only while no leader is scraped. A restart delay alone lasts about 1 minute at most.
        expr: |
          group by (job) (
            tidemill_coordinator_job_status{status=~"CREATED|RESTARTING"}
            or last_over_time(tidemill_coordinator_job_status{status=~"CREATED|RESTARTING"}[2m])
              unless on (job) flink_jobmanager_numRunningJobs
          )
          and min by (job) (last_over_time(flink_jobmanager_taskSlotsAvailable[2m])) == 0
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: A job waits, and the cluster has no free slot.
          remedy: Start task managers, or cancel a job. `tidemill taskmanager list` shows the slots.

  - name: tidemill-jobs
    rules:
      - alert: TidemillJobFailed
        # The leader exports a failed job for an hour.
        expr: group by (job, job_id, job_name) (last_over_time(tidemill_coordinator_job_status{status="FAILED"}[2m]))
        labels: { severity: critical }
        annotations:
          summary: Job {{ $labels.job_name }} failed within the last hour.
          remedy: "`tidemill status {{ $labels.job_id }}` shows the cause and how to resume."

      - alert: TidemillJobWaitsForSlots
        # The past counts only while no leader is scraped.
        expr: |
          group by (job, job_id, job_name) (
            tidemill_coordinator_job_status{status="CREATED"}
            or last_over_time(tidemill_coordinator_job_status{status="CREATED"}[2m])
              unless on (job) flink_jobmanager_numRunningJobs
          )
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Job {{ $labels.job_name }} waits for slots.
          remedy: Check `tidemill status {{ $labels.job_id }}`, and start task managers.

      - alert: TidemillJobCannotRecover
        # The past counts only while no leader is scraped.
        expr: |
          group by (job, job_id, job_name) (
            tidemill_coordinator_job_status{status="RESTARTING"}
            or last_over_time(tidemill_coordinator_job_status{status="RESTARTING"}[2m])
              unless on (job) flink_jobmanager_numRunningJobs
          )
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: Job {{ $labels.job_name }} has been restarting for 5 minutes.
          remedy: "`tidemill status {{ $labels.job_id }}` shows the failure and missing slots."

      - alert: TidemillJobRestartsOften
        # The total survives leader changes. `increase` would count each leader's series alone.
        expr: |
          max by (job, job_id, job_name) (max_over_time(tidemill_coordinator_job_restarts_total[15m]))
            - min by (job, job_id, job_name) (min_over_time(tidemill_coordinator_job_restarts_total[15m])) > 3
        labels: { severity: warning }
        annotations:
          summary: Job {{ $labels.job_name }} restarted {{ $value }} times in 15 minutes.
          remedy: Check the history in `tidemill status {{ $labels.job_id }}`.

      - alert: TidemillCheckpointOld
        expr: |
          max by (job, job_id, job_name) (
            last_over_time(tidemill_coordinator_job_checkpoint_age_seconds[2m])
              > 60 + 3 * last_over_time(tidemill_coordinator_job_checkpoint_interval_seconds[2m])
          )
        labels: { severity: warning }
        annotations:
          summary: The newest checkpoint of job {{ $labels.job_name }} is old, so a failure would repeat much work.
          remedy: "`tidemill checkpoints {{ $labels.job_id }}` names the slow operators."

      - alert: TidemillJobOutage
        expr: max by (job, job_id) (tidemill_taskmanager_job_outage) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A source or sink of job {{ $labels.job_id }} waits for another system.
          remedy: "`tidemill status {{ $labels.job_id }}` names the system."

      - alert: TidemillJobBackPressured
        # Jobs that read bounded input at full speed are back-pressured by design. Exclude them by `job_name`.
        expr: |
          max by (job, job_id, job_name) (avg_over_time(flink_taskmanager_job_task_backPressuredTimeMsPerSecond[2m]))
            > 500
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: A task of job {{ $labels.job_name }} has been back-pressured most of the time for 15 minutes.
          remedy: "`tidemill status {{ $labels.job_id }}` names the bottleneck. Speed it up, or raise its parallelism."
