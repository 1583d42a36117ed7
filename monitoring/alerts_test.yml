# Tests of alerts.yml: `promtool test rules monitoring/alerts_test.yml`.
#
# Series have a sample every 30 s, so `1x6` lasts from 0 to 3m. `stale` is a failed scrape, or a series that has ended.
# In a leader change, c1 is last seen at 3m, and c2 is first seen at 4m30s.
rule_files: [alerts.yml]
evaluation_interval: 30s
tests:
  - name: a leader change is no alert, a lost quorum is
    interval: 30s
    input_series:
      - series: up{job="tidemill", instance="c2"}
        values: 1x30
      - series: tidemill_coordinator_raft_is_leader{job="tidemill", instance="c1"}
        values: 1x6 stale
      - series: tidemill_coordinator_raft_is_leader{job="tidemill", instance="c2"}
        values: 0x8 1x6 0x10
    alert_rule_test:
      - { eval_time: 4m, alertname: TidemillNoLeader, exp_alerts: [] }
      - { eval_time: 4m30s, alertname: TidemillNoLeader, exp_alerts: [] }
      - eval_time: 9m
        alertname: TidemillNoLeader
        exp_alerts:
          - exp_labels: { severity: critical, job: tidemill }
            exp_annotations: &no-leader
              summary: Prometheus sees no single leader. Without a leader, submissions and checkpoints cannot complete.
              remedy: Check each coordinator's /ready, and start stopped coordinators. Check Prometheus' targets.

  - name: a cluster whose coordinators are all down has no leader, even beside a healthy cluster
    interval: 30s
    input_series:
      - series: up{job="tidemill", instance="c1"}
        values: 1 0x10
      - series: tidemill_coordinator_raft_is_leader{job="tidemill", instance="c1"}
        values: 1 stale
      - series: up{job="tidemill-2", instance="d1"}
        values: 1x10
      - series: tidemill_coordinator_raft_is_leader{job="tidemill-2", instance="d1"}
        values: 1x10
    alert_rule_test:
      - eval_time: 1m30s
        alertname: TidemillNoLeader
        exp_alerts:
          - exp_labels: { severity: critical, job: tidemill }
            exp_annotations: *no-leader

  - name: one cut-off coordinator is no stall, a waiting majority is
    interval: 30s
    input_series:
      - series: tidemill_coordinator_stall_seconds{job="tidemill", instance="c1"}
        values: 0+30x10
      - series: tidemill_coordinator_stall_seconds{job="tidemill", instance="c2"}
        values: 0x4 30+30x5
      - series: tidemill_coordinator_stall_seconds{job="tidemill", instance="c3"}
        values: 0x10
    alert_rule_test:
      - { eval_time: 2m, alertname: TidemillClusterStalled, exp_alerts: [] }
      - eval_time: 3m
        alertname: TidemillClusterStalled
        exp_alerts:
          - exp_labels: { severity: critical, job: tidemill }
            exp_annotations:
              summary: Most coordinators have waited over 15 s for a leader or a decision. Commands and commits are held up.
              remedy: "`tidemill cluster status` shows the sync times and round trips. See docs/slow-clusters.md."

  - name: the epochs of all coordinators add up
    interval: 30s
    input_series:
      - series: tidemill_coordinator_leader_epochs_total{job="tidemill", instance="c1"}
        values: 1x20 2 3 4 4x10
      - series: tidemill_coordinator_leader_epochs_total{job="tidemill", instance="c2"}
        values: 0x25 1 2 3 3x5
    alert_rule_test:
      - { eval_time: 13m30s, alertname: TidemillLeaderUnsteady, exp_alerts: [] }
      - eval_time: 14m
        alertname: TidemillLeaderUnsteady
        exp_alerts:
          - exp_labels: { severity: warning, job: tidemill }
            exp_annotations:
              summary: More than 5 leaderships have begun within 10 minutes. Each one delays checkpoints and rescales.
              remedy: Read the reasons after "leadership ended" in the coordinators' logs. See docs/slow-clusters.md.

  - name: without any target there is no leader
    interval: 30s
    alert_rule_test:
      - eval_time: 1m
        alertname: TidemillNoLeader
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations: *no-leader

  - name: two lasting leaders are an alert
    interval: 30s
    input_series:
      - series: up{job="tidemill", instance="c1"}
        values: 1x4
      - series: tidemill_coordinator_raft_is_leader{job="tidemill", instance="c1"}
        values: 1x4
      - series: tidemill_coordinator_raft_is_leader{job="tidemill", instance="c2"}
        values: 1x4
    alert_rule_test:
      - eval_time: 1m
        alertname: TidemillNoLeader
        exp_alerts:
          - exp_labels: { severity: critical, job: tidemill }
            exp_annotations: *no-leader

  - name: a server is down, unless it only restarts or is not Tidemill's
    interval: 30s
    input_series:
      - series: up{job="tidemill", instance="w1"}
        values: 0x10
      - series: up{job="tidemill", instance="w2"}
        values: 0x2 1x7
      - series: up{job="postgres", instance="db"}
        values: 0x10
    alert_rule_test:
      - { eval_time: 1m, alertname: TidemillServerDown, exp_alerts: [] }
      - eval_time: 2m
        alertname: TidemillServerDown
        exp_alerts:
          - exp_labels: { severity: warning, job: tidemill, instance: w1 }
            exp_annotations:
              summary: Prometheus cannot scrape w1.
              remedy: Start the server. If it runs, check Prometheus' token and CA file.

  - name: a coordinator raises an alarm
    interval: 30s
    input_series:
      - series: tidemill_coordinator_alarms{job="tidemill", instance="c1"}
        values: 0 0 2
    alert_rule_test:
      - { eval_time: 30s, alertname: TidemillCoordinatorAlarm, exp_alerts: [] }
      - eval_time: 1m
        alertname: TidemillCoordinatorAlarm
        exp_alerts:
          - exp_labels: { severity: warning, job: tidemill, instance: c1 }
            exp_annotations:
              summary: c1 has an alarm. A machine is sick, a backup is overdue, a clock is wrong, a certificate file expires soon, a folder was rolled back, or no task manager is registered.
              remedy: "`tidemill cluster status` shows the alarm and its remedy."

  - name: a coordinator stays silent while a new leader counts from 0
    interval: 30s
    input_series:
      - series: tidemill_coordinator_raft_member_silence_seconds{job="tidemill", instance="c1", name="c3"}
        values: 0+30x6 stale
      - series: tidemill_coordinator_raft_member_silence_seconds{job="tidemill", instance="c2", name="c3"}
        values: _x9 20+30x4 0x4
    alert_rule_test:
      - { eval_time: 30s, alertname: TidemillCoordinatorSilent, exp_alerts: [] }
      - eval_time: 4m30s
        alertname: TidemillCoordinatorSilent
        exp_alerts:
          - exp_labels: { severity: warning, job: tidemill, name: c3 }
            exp_annotations:
              summary: The leader cannot reach c3. Another failure may cost the quorum.
              remedy: Start the coordinator, or run `tidemill cluster replace`.
      - { eval_time: 7m, alertname: TidemillCoordinatorSilent, exp_alerts: [] }

  - name: a lag lasts across a leader change, unless the new leader sees none
    interval: 30s
    input_series:
      - series: tidemill_coordinator_raft_member_lag_entries{job="tidemill", instance="c1", name="c3"}
        values: 20000x6 stale
      - series: tidemill_coordinator_raft_member_lag_entries{job="tidemill", instance="c2", name="c3"}
        values: _x9 20000x10
      - series: tidemill_coordinator_raft_member_lag_entries{job="tidemill", instance="c1", name="c4"}
        values: 20000x6 stale
      - series: tidemill_coordinator_raft_member_lag_entries{job="tidemill", instance="c2", name="c4"}
        values: _x9 0x10
    alert_rule_test:
      - { eval_time: 4m30s, alertname: TidemillCoordinatorLags, exp_alerts: [] }
      - eval_time: 5m
        alertname: TidemillCoordinatorLags
        exp_alerts:
          - exp_labels: { severity: warning, job: tidemill, name: c3 }
            exp_annotations:
              summary: c3 lacks more than 10,000 log entries.
              remedy: Check the coordinator's disk and network.

  - name: a full disk stops a replica
    interval: 30s
    input_series:
      - series: tidemill_coordinator_disk_full{job="tidemill", instance="c1"}
        values: 0 0 1
    alert_rule_test:
      - { eval_time: 30s, alertname: TidemillCoordinatorDiskFull, exp_alerts: [] }
      - eval_time: 1m
        alertname: TidemillCoordinatorDiskFull
        exp_alerts:
          - exp_labels: { severity: critical, job: tidemill, instance: c1 }
            exp_annotations:
              summary: The replica of c1 has stopped because its disk is full.
              remedy: Free some space, then restart the coordinator.

  - name: task managers need more free space than coordinators
    interval: 30s
    input_series:
      - series: tidemill_coordinator_disk_free_bytes{job="tidemill", instance="c1"}
        values: 3e9 1e9
      - series: tidemill_taskmanager_disk_free_bytes{job="tidemill", instance="w1"}
        values: 6e9 3e9
    alert_rule_test:
      - { eval_time: 0s, alertname: TidemillDiskNearlyFull, exp_alerts: [] }
      - eval_time: 30s
        alertname: TidemillDiskNearlyFull
        exp_alerts:
          - exp_labels: { severity: warning, job: tidemill, instance: c1 }
            exp_annotations:
              summary: c1 has only 1GB of free disk space.
              remedy: Free some space.
          - exp_labels: { severity: warning, job: tidemill, instance: w1 }
            exp_annotations:
              summary: w1 has only 3GB of free disk space.
              remedy: Free some space.

  - name: a slow disk is an alert, a fast or idle disk is not
    interval: 30s
    input_series:
      - series: tidemill_coordinator_raft_sync_duration_seconds_sum{job="tidemill", instance="c1"}
        values: 0+6x10
      - series: tidemill_coordinator_raft_sync_duration_seconds_count{job="tidemill", instance="c1"}
        values: 0+100x10
      - series: tidemill_coordinator_raft_sync_duration_seconds_sum{job="tidemill", instance="c2"}
        values: 0+4x10
      - series: tidemill_coordinator_raft_sync_duration_seconds_count{job="tidemill", instance="c2"}
        values: 0+100x10
      - series: tidemill_coordinator_raft_sync_duration_seconds_sum{job="tidemill", instance="c3"}
        values: 9x10
      - series: tidemill_coordinator_raft_sync_duration_seconds_count{job="tidemill", instance="c3"}
        values: 9x10
    alert_rule_test:
      - eval_time: 5m
        alertname: TidemillCoordinatorDiskSlow
        exp_alerts:
          - exp_labels: { severity: warning, job: tidemill, instance: c1 }
            exp_annotations:
              summary: c1 needs over 50 ms to sync its log. A slow disk delays decisions.
              remedy: Use a faster disk. See docs/slow-clusters.md.

  - name: certificates enter their last week
    interval: 30s
    input_series:
      - series: tidemill_coordinator_certificate_expiry_timestamp_seconds{job="tidemill", instance="c1", certificate="ca"}
        values: 604860x4
      - series: tidemill_taskmanager_certificate_expiry_timestamp_seconds{job="tidemill", instance="w1", certificate="member"}
        values: 604860x4
    alert_rule_test:
      - { eval_time: 30s, alertname: TidemillCertificateExpires, exp_alerts: [] }
      - eval_time: 2m
        alertname: TidemillCertificateExpires
        exp_alerts:
          - exp_labels: { severity: warning, job: tidemill, instance: c1, certificate: ca }
            exp_annotations:
              summary: The ca certificate of c1 expires within a week. Open connections hide that until a restart.
              remedy: Replace the file, or see the server's log for failed renewals.
          - exp_labels: { severity: warning, job: tidemill, instance: w1, certificate: member }
            exp_annotations:
              summary: The member certificate of w1 expires within a week. Open connections hide that until a restart.
              remedy: Replace the file, or see the server's log for failed renewals.

  - name: a task manager loses the leader for longer than a leader change
    interval: 30s
    input_series:
      - series: tidemill_taskmanager_registered{job="tidemill", instance="w1"}
        values: 1 0 0 1 0x4
    alert_rule_test:
      - { eval_time: 1m, alertname: TidemillTaskManagerWithoutLeader, exp_alerts: [] }
      - eval_time: 3m
        alertname: TidemillTaskManagerWithoutLeader
        exp_alerts:
          - exp_labels: { severity: critical, job: tidemill, instance: w1 }
            exp_annotations:
              summary: w1 has no leader, and stops its tasks after `taskmanager.orphan-timeout`.
              remedy: Check `coordinator.addresses` and the network.

  - name: a job waits in a full cluster, across a leader change
    interval: 30s
    input_series:
      - series: flink_jobmanager_numRunningJobs{job="tidemill", instance="c1"}
        values: 1x6 stale
      - series: flink_jobmanager_numRunningJobs{job="tidemill", instance="c2"}
        values: _x9 1x30
      - series: tidemill_coordinator_job_status{job="tidemill", instance="c1", job_id="a1", job_name="orders", status="CREATED"}
        values: 1x6 stale
      - series: tidemill_coordinator_job_status{job="tidemill", instance="c2", job_id="a1", job_name="orders", status="CREATED"}
        values: _x9 1x10
      - series: flink_jobmanager_taskSlotsAvailable{job="tidemill", instance="c1"}
        values: 0x6 stale
      - series: flink_jobmanager_taskSlotsAvailable{job="tidemill", instance="c2"}
        values: _x9 0x10
    alert_rule_test:
      - { eval_time: 2m30s, alertname: TidemillNoFreeSlots, exp_alerts: [] }
      - eval_time: 4m30s
        alertname: TidemillNoFreeSlots
        exp_alerts:
          - exp_labels: { severity: warning, job: tidemill }
            exp_annotations:
              summary: A job waits, and the cluster has no free slot.
              remedy: Start task managers, or cancel a job. `tidemill taskmanager list` shows the slots.
      - { eval_time: 4m30s, alertname: TidemillJobWaitsForSlots, exp_alerts: [] }
      - eval_time: 5m
        alertname: TidemillJobWaitsForSlots
        exp_alerts:
          - exp_labels: { severity: warning, job: tidemill, job_id: a1, job_name: orders }
            exp_annotations:
              summary: Job orders waits for slots.
              remedy: Check `tidemill status a1`, and start task managers.

  - name: a full cluster whose jobs have started is quiet
    interval: 30s
    input_series:
      - series: flink_jobmanager_numRunningJobs{job="tidemill", instance="c1"}
        values: 1x20
      - series: flink_jobmanager_taskSlotsAvailable{job="tidemill", instance="c1"}
        values: 0x20
      - series: tidemill_coordinator_job_status{job="tidemill", instance="c1", job_id="a1", job_name="orders", status="CREATED"}
        values: 1x8 stale
      - series: tidemill_coordinator_job_status{job="tidemill", instance="c1", job_id="a1", job_name="orders", status="RUNNING"}
        values: _x9 1x10
    alert_rule_test:
      - { eval_time: 5m, alertname: TidemillNoFreeSlots, exp_alerts: [] }
      - { eval_time: 5m, alertname: TidemillJobWaitsForSlots, exp_alerts: [] }

  - name: a job cannot recover although slots are free, across a leader change
    interval: 30s
    input_series:
      - series: flink_jobmanager_numRunningJobs{job="tidemill", instance="c1"}
        values: 1x6 stale
      - series: flink_jobmanager_numRunningJobs{job="tidemill", instance="c2"}
        values: _x9 1x30
      - series: tidemill_coordinator_job_status{job="tidemill", instance="c1", job_id="a1", job_name="orders", status="RESTARTING"}
        values: 1x6 stale
      - series: tidemill_coordinator_job_status{job="tidemill", instance="c2", job_id="a1", job_name="orders", status="RESTARTING"}
        values: _x9 1x10
      - series: flink_jobmanager_taskSlotsAvailable{job="tidemill", instance="c1"}
        values: 1x6 stale
      - series: flink_jobmanager_taskSlotsAvailable{job="tidemill", instance="c2"}
        values: _x9 1x10
    alert_rule_test:
      - { eval_time: 5m, alertname: TidemillNoFreeSlots, exp_alerts: [] }
      - { eval_time: 4m30s, alertname: TidemillJobCannotRecover, exp_alerts: [] }
      - eval_time: 5m
        alertname: TidemillJobCannotRecover
        exp_alerts:
          - exp_labels: { severity: critical, job: tidemill, job_id: a1, job_name: orders }
            exp_annotations:
              summary: Job orders has been restarting for 5 minutes.
              remedy: "`tidemill status a1` shows the failure and missing slots."

  - name: a job that the new leader recovers is quiet
    interval: 30s
    input_series:
      - series: flink_jobmanager_numRunningJobs{job="tidemill", instance="c1"}
        values: 1x6 stale
      - series: flink_jobmanager_numRunningJobs{job="tidemill", instance="c2"}
        values: _x9 1x30
      - series: tidemill_coordinator_job_status{job="tidemill", instance="c1", job_id="a1", job_name="orders", status="RESTARTING"}
        values: 1x6 stale
      - series: tidemill_coordinator_job_status{job="tidemill", instance="c2", job_id="a1", job_name="orders", status="RUNNING"}
        values: _x9 1x10
    alert_rule_test:
      - { eval_time: 5m, alertname: TidemillJobCannotRecover, exp_alerts: [] }
      - { eval_time: 5m, alertname: TidemillJobFailed, exp_alerts: [] }

  - name: a failed job is one alert throughout a leader change
    interval: 30s
    input_series:
      - series: tidemill_coordinator_job_status{job="tidemill", instance="c1", job_id="a1", job_name="orders", status="FAILED"}
        values: 1x6 stale
      - series: tidemill_coordinator_job_status{job="tidemill", instance="c2", job_id="a1", job_name="orders", status="FAILED"}
        values: _x9 1x4 stale
    alert_rule_test:
      - eval_time: 4m
        alertname: TidemillJobFailed
        exp_alerts:
          - exp_labels: { severity: critical, job: tidemill, job_id: a1, job_name: orders }
            exp_annotations: &failed
              summary: Job orders failed within the last hour.
              remedy: "`tidemill status a1` shows the cause and how to resume."
      - eval_time: 4m30s
        alertname: TidemillJobFailed
        exp_alerts:
          - exp_labels: { severity: critical, job: tidemill, job_id: a1, job_name: orders }
            exp_annotations: *failed
      - { eval_time: 9m, alertname: TidemillJobFailed, exp_alerts: [] }

  - name: restarts under two leaders add up, and old restarts do not count
    interval: 30s
    input_series:
      - series: tidemill_coordinator_job_restarts_total{job="tidemill", instance="c1", job_id="a1", job_name="orders"}
        values: 10 10 11 11 12 12 12 stale
      - series: tidemill_coordinator_job_restarts_total{job="tidemill", instance="c2", job_id="a1", job_name="orders"}
        values: _x9 13 13 14x40
    alert_rule_test:
      - { eval_time: 5m, alertname: TidemillJobRestartsOften, exp_alerts: [] }
      - eval_time: 5m30s
        alertname: TidemillJobRestartsOften
        exp_alerts:
          - exp_labels: { severity: warning, job: tidemill, job_id: a1, job_name: orders }
            exp_annotations:
              summary: Job orders restarted 4 times in 15 minutes.
              remedy: Check the history in `tidemill status a1`.
      - { eval_time: 20m, alertname: TidemillJobRestartsOften, exp_alerts: [] }

  - name: a checkpoint stays old throughout a leader change
    interval: 30s
    input_series:
      - series: tidemill_coordinator_job_checkpoint_age_seconds{job="tidemill", instance="c1", job_id="a1", job_name="orders"}
        values: 0+30x6 stale
      - series: tidemill_coordinator_job_checkpoint_age_seconds{job="tidemill", instance="c2", job_id="a1", job_name="orders"}
        values: _x9 270 300 5x4
      - series: tidemill_coordinator_job_checkpoint_interval_seconds{job="tidemill", instance="c1", job_id="a1", job_name="orders"}
        values: 10x6 stale
      - series: tidemill_coordinator_job_checkpoint_interval_seconds{job="tidemill", instance="c2", job_id="a1", job_name="orders"}
        values: _x9 10x10
    alert_rule_test:
      - { eval_time: 1m30s, alertname: TidemillCheckpointOld, exp_alerts: [] }
      - eval_time: 4m
        alertname: TidemillCheckpointOld
        exp_alerts:
          - exp_labels: { severity: warning, job: tidemill, job_id: a1, job_name: orders }
            exp_annotations: &old
              summary: The newest checkpoint of job orders is old, so a failure would repeat much work.
              remedy: "`tidemill checkpoints a1` names the slow operators."
      - eval_time: 4m30s
        alertname: TidemillCheckpointOld
        exp_alerts:
          - exp_labels: { severity: warning, job: tidemill, job_id: a1, job_name: orders }
            exp_annotations: *old
      - { eval_time: 5m30s, alertname: TidemillCheckpointOld, exp_alerts: [] }

  - name: an outage lasts while it moves between task managers
    interval: 30s
    input_series:
      - series: tidemill_taskmanager_job_outage{job="tidemill", instance="w1", job_id="a1"}
        values: 1x5 0x10
      - series: tidemill_taskmanager_job_outage{job="tidemill", instance="w2", job_id="a1"}
        values: 0x5 1x10
      - series: tidemill_taskmanager_job_outage{job="tidemill", instance="w1", job_id="b2"}
        values: 1x8 0x10
    alert_rule_test:
      - { eval_time: 4m30s, alertname: TidemillJobOutage, exp_alerts: [] }
      - eval_time: 5m
        alertname: TidemillJobOutage
        exp_alerts:
          - exp_labels: { severity: warning, job: tidemill, job_id: a1 }
            exp_annotations:
              summary: A source or sink of job a1 waits for another system.
              remedy: "`tidemill status a1` names the system."

  - name: back pressure lasts across a dip and a restart, and a burst is quiet
    interval: 30s
    input_series:
      - series: flink_taskmanager_job_task_backPressuredTimeMsPerSecond{job="tidemill", instance="w1", job_id="a1", job_name="orders"}
        values: 900x5 0 900x5 stale
      - series: flink_taskmanager_job_task_backPressuredTimeMsPerSecond{job="tidemill", instance="w2", job_id="a1", job_name="orders"}
        values: _x15 900x20
      - series: flink_taskmanager_job_task_backPressuredTimeMsPerSecond{job="tidemill", instance="w1", job_id="b2", job_name="burst"}
        values: 1000x20 0x20
    alert_rule_test:
      - { eval_time: 14m30s, alertname: TidemillJobBackPressured, exp_alerts: [] }
      - eval_time: 15m
        alertname: TidemillJobBackPressured
        exp_alerts:
          - exp_labels: { severity: warning, job: tidemill, job_id: a1, job_name: orders }
            exp_annotations:
              summary: A task of job orders has been back-pressured most of the time for 15 minutes.
              remedy: "`tidemill status a1` names the bottleneck. Speed it up, or raise its parallelism."
