# These are the Prometheus alert rules for Datacake. docs/operations/monitoring.md explains how to install them, and
# docs/operations/alerts.md has the runbook of each alert.
#
# The rules assume that each cluster has its own job, whose name contains "datacake".
groups:
  - name: datacake-availability
    interval: 5s
    rules:
      - alert: DatacakeNodeDown
        expr: up{job=~".*datacake.*"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: 'Prometheus cannot scrape {{ $labels.instance }}.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakenodedown

      - alert: DatacakeAllNodesDown
        expr: max by (job) (up{job=~".*datacake.*"}) == 0 and count by (job) (up) > 1
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: 'Prometheus cannot scrape any node of {{ $labels.job }}.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakeallnodesdown

      - alert: DatacakeNoQuorum
        expr: datacake_replicas_away >= datacake_replicas / 2
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.instance }} cannot reach {{ $value }} replicas and has no quorum.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakenoquorum

      - alert: DatacakeNotReady
        expr: datacake_ready == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} is not ready.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakenotready

      # A new node serves only after its first copy of the data, which may take long.
      - alert: DatacakeNotServing
        expr: datacake_serving == 0 and datacake_joined == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.instance }} cannot serve its clients.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakenotserving

      # The excluded checks have their own alerts.
      - alert: DatacakeCriticalFinding
        expr: |
          datacake_findings{
            severity="critical", check!~"no_quorum|registers_unavailable|group_no_leader|shard_unavailable|shard_loading"
          } > 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.instance }} reports {{ $labels.check }}.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakecriticalfinding

      - alert: DatacakeIsolated
        expr: datacake_isolated == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} gets no response from half or more of the members.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakeisolated

      - alert: DatacakeReplicaDown
        expr: min by (job, peer) (datacake_peer_up) == 0 and on (job) datacake_replicas_away > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'Node {{ $labels.peer }} of {{ $labels.job }} is down or unreachable.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakereplicadown

  - name: datacake-replication
    interval: 5s
    rules:
      - alert: DatacakeReplicationLag
        expr: datacake_peer_lag_seconds > 15 and datacake_peer_up == 1
        for: 20s
        labels:
          severity: warning
        annotations:
          summary: 'Node {{ $labels.peer }} is {{ $value | humanizeDuration }} behind {{ $labels.instance }}.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakereplicationlag

      - alert: DatacakeSyncFailing
        expr: increase(datacake_sessions_failed_total[2m]) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'Anti-entropy keeps failing on {{ $labels.instance }}.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakesyncfailing

      - alert: DatacakeTombstonesAccumulating
        expr: min_over_time(datacake_tombstones[30m]) > 1000000
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} has not purged {{ $value | humanize }} tombstones.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacaketombstonesaccumulating

      - alert: DatacakeClockSkew
        expr: |
          max without (peer) (abs(datacake_peer_clock_offset_seconds))
          and avg without (peer) (abs(datacake_peer_clock_offset_seconds) > bool 5) > 0.5
        for: 20s
        labels:
          severity: warning
        annotations:
          summary: 'The clock of {{ $labels.instance }} is {{ $value | humanizeDuration }} off.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakeclockskew

  - name: datacake-registers-and-groups
    interval: 5s
    rules:
      - alert: DatacakeRegistersUnavailable
        expr: datacake_registers_ready == 0 and datacake_acceptors > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'Registers and locks do not work on {{ $labels.instance }}.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakeregistersunavailable

      - alert: DatacakeAcceptorsDegraded
        expr: |
          datacake_acceptors_away > 0
          or datacake_acceptors_failure_tolerance == 0 and datacake_acceptors > 0 and datacake_replicas >= 3
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'The registers lack redundancy, as seen from {{ $labels.instance }}.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakeacceptorsdegraded

      - alert: DatacakeRegisterErrors
        expr: |
          increase(datacake_registers_uncertain_total[2m]) > 0
          or increase(datacake_registers_failed_total[2m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'Register requests keep failing on {{ $labels.instance }}.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakeregistererrors

      - alert: DatacakeGroupLeaderless
        expr: |
          datacake_group_has_leader == 0
          or (max by (job, node) (datacake_groups_leaderless) > 0 unless on (job, node) datacake_node_info)
        for: 20s
        labels:
          severity: critical
        annotations:
          summary: 'A Raft group has no leader on {{ or $labels.instance (print "node " $labels.node) }}.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakegroupleaderless

      - alert: DatacakeGroupDegraded
        expr: |
          datacake_group_voters_reachable < datacake_group_voters
          or datacake_group_failure_tolerance == 0 and on (job, instance) datacake_replicas >= 3
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'Group {{ $labels.group }} lacks redundancy, as seen from {{ $labels.instance }}.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakegroupdegraded

      - alert: DatacakeGroupUnhealthy
        expr: max by (job, node) (datacake_groups_unhealthy) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'Node {{ $labels.node }} has {{ $value }} unhealthy group replica(s).'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakegroupunhealthy

      # A replica can find the difference before the first scrape, so the rule tests the value and not its increase.
      - alert: DatacakeReplicaDiverged
        expr: max by (job, node) (datacake_groups_divergences_total) > 0
        labels:
          severity: warning
        annotations:
          summary: 'The consistent databases on node {{ $labels.node }} have differed from the other replicas.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakereplicadiverged

      - alert: DatacakeGroupReplicaLag
        expr: datacake_group_member_lag_entries > 1000 and on (job, instance, peer) datacake_peer_up == 1
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: 'Node {{ $labels.peer }} lacks {{ $value }} log entries of group {{ $labels.group }}.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakegroupreplicalag

      - alert: DatacakeFrequentLeaderChanges
        expr: |
          increase(datacake_group_leader_changes_total[15m]) > 3
          unless on (job) time() - process_start_time_seconds < 1200
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'Group {{ $labels.group }} keeps electing new leaders.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakefrequentleaderchanges

  - name: datacake-shards
    rules:
      - alert: DatacakeShardUnavailable
        expr: max by (job) (datacake_shards_unserved_buckets) > 0
        for: 90s
        labels:
          severity: critical
        annotations:
          summary: '{{ $value }} buckets of {{ $labels.job }} belong to shards without a leader.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakeshardunavailable

      - alert: DatacakeShardMovesStuck
        expr: |
          max by (job) (datacake_shards_blocked_moves) > 0
          or max by (job) (datacake_shards_misplaced_buckets > 0 unless datacake_shards_moving_buckets > 0)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'The buckets of {{ $labels.job }} have to move, but the moves are blocked or paused.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakeshardmovesstuck

      - alert: DatacakeShardLockOld
        expr: max by (job) (datacake_shards_oldest_lock_seconds) > 10
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'A transaction in {{ $labels.job }} has held its locks for {{ $value | humanizeDuration }}.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakeshardlockold

      - alert: DatacakeShardsImbalanced
        expr: |
          max by (job) (
            (datacake_shards_largest_bytes > 64 * 1024 * 1024) / datacake_shards_mean_bytes
            unless datacake_shards_misplaced_buckets > 0
          ) > 2
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'The largest shard of {{ $labels.job }} has {{ $value | humanize }} times the mean size.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakeshardsimbalanced

      - alert: DatacakeKeyspaceUnavailable
        expr: max by (job) (datacake_store_shards{state="unavailable"}) > 0
        for: 90s
        labels:
          severity: critical
        annotations:
          summary: '{{ $value }} shards of keyspaces in {{ $labels.job }} reject quorum requests.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakekeyspaceunavailable

      - alert: DatacakeKeyspaceUnderReplicated
        expr: max by (job) (datacake_store_shards{state="under_replicated"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: '{{ $value }} shards of keyspaces in {{ $labels.job }} have too few replicas.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakekeyspaceunderreplicated

      - alert: DatacakeKeyspaceNeedsAttention
        expr: max by (job, check) (datacake_findings{check=~"shard_(node_full|moves_stopped|hidden_documents)"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }} reports {{ $labels.check }}.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakekeyspaceneedsattention

      - alert: DatacakeShardServiceFailing
        expr: datacake_findings{check=~"service_(failed|stuck|missing)"} > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} reports {{ $labels.check }}.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakeshardservicefailing

  - name: datacake-resources
    interval: 5s
    rules:
      - alert: DatacakeDiskSpaceLow
        expr: datacake_disk_available_bytes / datacake_disk_size_bytes < 0.1
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} has only {{ $value | humanizePercentage }} of its disk free.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakediskspacelow

      - alert: DatacakeDiskAlmostFull
        expr: datacake_disk_available_bytes / datacake_disk_size_bytes < 0.03
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.instance }} has only {{ $value | humanizePercentage }} of its disk free.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakediskalmostfull

      - alert: DatacakeDiskFillingUp
        expr: |
          predict_linear(datacake_disk_available_bytes[6h], 86400) < 0
          and datacake_disk_available_bytes / datacake_disk_size_bytes < 0.4
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: 'The disk of {{ $labels.instance }} will be full within a day.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakediskfillingup

      - alert: DatacakeStorageErrors
        expr: |
          increase(datacake_commits_failed_total[5m]) > 0
          unless datacake_storage_max_memory_bytes > 0
          or increase(datacake_registers_commits_failed_total[5m]) > 0
        labels:
          severity: critical
        annotations:
          summary: 'The storage backend of {{ $labels.instance }} rejects writes.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakestorageerrors

      - alert: DatacakeSlowDisk
        expr: |
          histogram_quantile(0.99, rate(datacake_commit_duration_seconds_bucket[5m])) > 0.5
          or histogram_quantile(0.99, rate(datacake_wal_fsync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'The p99 commit latency of {{ $labels.instance }} is {{ $value | humanizeDuration }}.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakeslowdisk

      - alert: DatacakeMemoryHigh
        expr: |
          process_resident_memory_bytes / datacake_memory_limit_bytes > 0.9
          unless on (job, instance) rate(datacake_redis_evicted_keys_total[15m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory limit.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakememoryhigh

      - alert: DatacakeStorageMemoryFull
        expr: |
          datacake_storage_memory_bytes / (datacake_storage_max_memory_bytes > 0) > 0.9
          unless rate(datacake_redis_evicted_keys_total[15m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The in-memory backend of {{ $labels.instance }} is {{ $value | humanizePercentage }} full.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakestoragememoryfull

      - alert: DatacakeFileDescriptors
        expr: process_open_fds / process_max_fds > 0.8 and on (job, instance) datacake_info
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakefiledescriptors

      - alert: DatacakeCertificateExpiring
        expr: datacake_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels:
          severity: warning
        annotations:
          summary: >-
            The {{ $labels.certificate }} certificate of {{ $labels.instance }}
            has {{ $value | humanizeDuration }} left.
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakecertificateexpiring

      - alert: DatacakeCertificateExpiryImminent
        expr: datacake_certificate_expiry_timestamp_seconds - time() < 86400
        labels:
          severity: critical
        annotations:
          summary: >-
            The {{ $labels.certificate }} certificate of {{ $labels.instance }}
            has {{ $value | humanizeDuration }} left.
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakecertificateexpiryimminent

      - alert: DatacakeBackupTooOld
        expr: |
          time() - max by (job) (datacake_backup_last_success_timestamp_seconds)
            > 2 * min by (job) (datacake_backup_interval_seconds)
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }} has no complete backup from the last two intervals.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakebackuptooold

  - name: datacake-clients
    interval: 5s
    rules:
      - alert: DatacakeRequestsRejected
        expr: rate(datacake_http_answers_total{status="503"}[1m]) > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} rejects {{ $value | humanize }} HTTP requests per second.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakerequestsrejected

      - alert: DatacakeRedisLeaderless
        expr: datacake_redis_leaderless == 1
        for: 90s
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.instance }} cannot serve the consistent Redis databases.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakeredisleaderless

      - alert: DatacakeRedisMemory
        expr: |
          max by (job) (
            datacake_redis_consistent_memory_bytes / (datacake_redis_consistent_max_memory_bytes > 0)
          ) > 0.9
          unless on (job) rate(datacake_redis_consistent_evicted_keys_total[15m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            The consistent databases of {{ $labels.job }} are at {{ $value | humanizePercentage }} of maxmemory.
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakeredismemory

      - alert: DatacakeRedisErrors
        expr: rate(datacake_redis_errors_total[5m]) > 0.05 * rate(datacake_redis_commands_total[5m]) + 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} replies to Redis commands with {{ $value | humanize }} errors per second.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakerediserrors

      - alert: DatacakeRedisSlow
        expr: histogram_quantile(0.99, rate(datacake_redis_command_duration_seconds_bucket[5m])) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'The p99 Redis latency of {{ $labels.instance }} is {{ $value | humanizeDuration }}.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakeredisslow

      - alert: DatacakeRedisClientsHigh
        expr: datacake_redis_clients / datacake_redis_max_clients > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its Redis connections.'
          runbook_url: file:///usr/share/doc/datacake/docs/operations/alerts.md#datacakeredisclientshigh
