# These tests cover the rules whose logic goes beyond a threshold. Run them with: promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 10s
tests:
  - name: One of three replicas may be down, but not two, nor two of four
    interval: 10s
    input_series:
      - {series: 'datacake_replicas{job="datacake", instance="a"}', values: 3x6}
      - {series: 'datacake_replicas_away{job="datacake", instance="a"}', values: 1x6}
      - {series: 'datacake_replicas{job="datacake", instance="b"}', values: 3x6}
      - {series: 'datacake_replicas_away{job="datacake", instance="b"}', values: 2x6}
      - {series: 'datacake_replicas{job="datacake", instance="c"}', values: 4x6}
      - {series: 'datacake_replicas_away{job="datacake", instance="c"}', values: 2x6}
    promql_expr_test:
      - expr: &firing count by (alertname, instance, node, peer) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="DatacakeNoQuorum", instance="b"}', value: 1}
          - {labels: '{alertname="DatacakeNoQuorum", instance="c"}', value: 1}

  - name: A node that is still joining, and a finding with its own alert, raise no further alert
    interval: 10s
    input_series:
      - {series: 'datacake_serving{instance="a"}', values: 0x9}
      - {series: 'datacake_joined{instance="a"}', values: 0x9}
      - {series: 'datacake_serving{instance="b"}', values: 0x9}
      - {series: 'datacake_joined{instance="b"}', values: 1x9}
      - {series: 'datacake_findings{instance="a", check="no_quorum", severity="critical"}', values: 1x9}
      - {series: 'datacake_findings{instance="c", check="disk_full", severity="critical"}', values: 1x9}
    promql_expr_test:
      - expr: *firing
        eval_time: 90s
        exp_samples:
          - {labels: '{alertname="DatacakeNotServing", instance="b"}', value: 1}
          - {labels: '{alertname="DatacakeCriticalFinding", instance="c"}', value: 1}

  - name: Only the node with the wrong clock is blamed
    interval: 10s
    input_series:
      - {series: 'datacake_peer_clock_offset_seconds{instance="a", peer="2"}', values: 0x6}
      - {series: 'datacake_peer_clock_offset_seconds{instance="a", peer="3"}', values: 40x6}
      - {series: 'datacake_peer_clock_offset_seconds{instance="c", peer="1"}', values: -40x6}
      - {series: 'datacake_peer_clock_offset_seconds{instance="c", peer="2"}', values: -40x6}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="DatacakeClockSkew", instance="c"}', value: 1}

  - name: A peer that is down for a restart does not count as lagging
    interval: 10s
    input_series:
      - {series: 'datacake_peer_lag_seconds{instance="a", peer="2"}', values: 0+10x6}
      - {series: 'datacake_peer_up{instance="a", peer="2"}', values: 0x6}
      - {series: 'datacake_peer_lag_seconds{instance="a", peer="3"}', values: 0+10x6}
      - {series: 'datacake_peer_up{instance="a", peer="3"}', values: 1x6}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="DatacakeReplicationLag", instance="a", peer="3"}', value: 1}

  - name: Replicas that are down one after another do not add up to a long outage
    interval: 1m
    input_series:
      - {series: 'datacake_replicas_away{job="datacake", instance="a"}', values: 1x7}
      - {series: 'datacake_peer_up{job="datacake", instance="a", peer="2"}', values: 0x3 1x3}
      - {series: 'datacake_peer_up{job="datacake", instance="a", peer="3"}', values: 1x3 0x3}
      - {series: 'datacake_peer_up{job="datacake", instance="a", peer="4"}', values: 0x7}
    promql_expr_test:
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="DatacakeReplicaDown", peer="4"}', value: 1}

  - name: A leaderless replica is reported once, whether a server or an application hosts it
    interval: 10s
    input_series:
      - {series: 'datacake_node_info{job="datacake", instance="a", node="1"}', values: 1x6}
      - {series: 'datacake_group_has_leader{job="datacake", instance="a", group="datacake.redis"}', values: 0x6}
      - {series: 'datacake_groups_leaderless{job="datacake", instance="a", node="1"}', values: 1x6}
      - {series: 'datacake_groups_leaderless{job="datacake", instance="a", node="9"}', values: 1x6}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="DatacakeGroupLeaderless", instance="a"}', value: 1}
          - {labels: '{alertname="DatacakeGroupLeaderless", node="9"}', value: 1}

  - name: Leader changes are expected after a restart
    interval: 1m
    input_series:
      - {series: 'datacake_group_leader_changes_total{job="old", instance="a"}', values: 0+1x8}
      - {series: 'process_start_time_seconds{job="old", instance="a"}', values: -9999x8}
      - {series: 'datacake_group_leader_changes_total{job="restarted", instance="b"}', values: 0+1x8}
      - {series: 'process_start_time_seconds{job="restarted", instance="c"}', values: 0x8}
    promql_expr_test:
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="DatacakeFrequentLeaderChanges", instance="a"}', value: 1}

  - name: A full cache is normal
    interval: 1m
    input_series:
      - {series: 'datacake_storage_memory_bytes{instance="cache"}', values: 99x8}
      - {series: 'datacake_storage_max_memory_bytes{instance="cache"}', values: 100x8}
      - {series: 'datacake_redis_evicted_keys_total{instance="cache"}', values: 0+50x8}
      - {series: 'datacake_commits_failed_total{instance="cache"}', values: 0+1x8}
      - {series: 'datacake_storage_memory_bytes{instance="data"}', values: 99x8}
      - {series: 'datacake_storage_max_memory_bytes{instance="data"}', values: 100x8}
    promql_expr_test:
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="DatacakeStorageMemoryFull", instance="data"}', value: 1}

  - name: A backup by any node counts for its cluster
    interval: 1m
    input_series:
      - {series: 'datacake_backup_interval_seconds{job="fresh", instance="a"}', values: 300x45}
      - {series: 'datacake_backup_last_success_timestamp_seconds{job="fresh", instance="a"}', values: 0x45}
      - {series: 'datacake_backup_last_success_timestamp_seconds{job="fresh", instance="b"}', values: -400+60x45}
      - {series: 'datacake_backup_interval_seconds{job="stale", instance="c"}', values: 300x45}
      - {series: 'datacake_backup_last_success_timestamp_seconds{job="stale", instance="c"}', values: 60x45}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DatacakeBackupTooOld", alertstate="firing"})
        eval_time: 40m
        exp_samples: []
      - expr: count by (job) (ALERTS{alertname="DatacakeBackupTooOld", alertstate="firing"})
        eval_time: 43m
        exp_samples:
          - {labels: '{job="stale"}', value: 1}

  - name: Shards are imbalanced only if they are large, and no buckets are left to move
    interval: 1m
    input_series:
      - {series: 'datacake_shards_largest_bytes{job="skewed", instance="a"}', values: 3e8x20}
      - {series: 'datacake_shards_mean_bytes{job="skewed", instance="a"}', values: 1e8x20}
      - {series: 'datacake_shards_misplaced_buckets{job="skewed", instance="a"}', values: 0x20}
      - {series: 'datacake_shards_largest_bytes{job="small", instance="b"}', values: 3e6x20}
      - {series: 'datacake_shards_mean_bytes{job="small", instance="b"}', values: 1e6x20}
      - {series: 'datacake_shards_largest_bytes{job="paused", instance="c"}', values: 3e8x20}
      - {series: 'datacake_shards_mean_bytes{job="paused", instance="c"}', values: 1e8x20}
      - {series: 'datacake_shards_misplaced_buckets{job="paused", instance="c"}', values: 256x20}
      - {series: 'datacake_shards_moving_buckets{job="paused", instance="c"}', values: 0x20}
      - {series: 'datacake_shards_misplaced_buckets{job="moving", instance="d"}', values: 256x20}
      - {series: 'datacake_shards_moving_buckets{job="moving", instance="d"}', values: 85x20}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="DatacakeShardsImbalanced", job="skewed"}', value: 1}
          - {labels: '{alertname="DatacakeShardMovesStuck", job="paused"}', value: 1}

  - name: Each problem of a sharded keyspace has one alert, and a restart has none
    interval: 1m
    input_series:
      - {series: 'datacake_store_shards{job="down", instance="a", state="unavailable"}', values: 2x20}
      - {series: 'datacake_findings{job="down", check="shard_unavailable", severity="critical"}', values: 1x20}
      - {series: 'datacake_store_shards{job="full", instance="b", state="under_replicated"}', values: 8x20}
      - {series: 'datacake_findings{job="full", check="shard_node_full", severity="warning"}', values: 1x20}
      - {series: 'datacake_findings{job="index", check="service_stuck", severity="warning"}', values: 1x20}
      - {series: 'datacake_store_shards{job="restart", instance="c", state="under_replicated"}', values: 0x10 8x9}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="DatacakeKeyspaceUnavailable", job="down"}', value: 1}
          - {labels: '{alertname="DatacakeKeyspaceUnderReplicated", job="full"}', value: 1}
          - {labels: '{alertname="DatacakeKeyspaceNeedsAttention", job="full"}', value: 1}
          - {labels: '{alertname="DatacakeShardServiceFailing", job="index"}', value: 1}
