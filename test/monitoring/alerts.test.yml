# promtool test rules test/monitoring/alerts.test.yml
# Each alert is silent at first, and then fires for the node "bad" alone. One value is one minute.
rule_files: [../../deploy/prometheus/alerts.yml]
evaluation_interval: 1m
tests:
  - name: "EraftUnreachable: the last node goes, too"
    interval: 1m
    input_series:
      - { series: 'up{job="eraft", instance="bad"}', values: "0x60" }
      - { series: 'up{job="eraft", instance="good"}', values: "1x9 0x50" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EraftUnreachable", alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EraftUnreachable", alertstate="firing"})
        eval_time: 13m
        exp_samples: [{ labels: "{}", value: 1 }]

  - name: "EraftUnreachable: all targets vanish"
    interval: 1m
    input_series:
      - { series: 'up{job="eraft", instance="bad"}', values: "1x5 stale" }
      - { series: 'up{job="eraft", instance="good"}', values: "1x5 stale" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EraftUnreachable", alertstate="firing"})
        eval_time: 5m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EraftUnreachable", alertstate="firing"})
        eval_time: 9m
        exp_samples: [{ labels: "{}", value: 1 }]

  - name: "EraftNodeDown: a restart is no outage"
    interval: 1m
    input_series:
      - { series: 'up{job="eraft", instance="bad"}', values: "1 0x60" }
      - { series: 'up{job="eraft", instance="good"}', values: "1x3 0 0 1x50" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EraftNodeDown", alertstate="firing"})
        eval_time: 3m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EraftNodeDown", alertstate="firing"})
        eval_time: 5m
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]

  - name: "EraftNoLeader: an election is no outage"
    interval: 1m
    input_series:
      - { series: 'eraft_leader_id{job="eraft", instance="bad"}', values: "1 0x60" }
      - { series: 'eraft_leader_id{job="eraft", instance="good"}', values: "1 1 0 2x50" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EraftNoLeader", alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EraftNoLeader", alertstate="firing"})
        eval_time: 2m
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]

  - name: "EraftShardWithoutLeader: an election is no outage"
    interval: 1m
    input_series:
      - { series: 'eraft_shards_leaderless{job="eraft", instance="bad"}', values: "0 2x60" }
      - { series: 'eraft_shards_leaderless{job="eraft", instance="good"}', values: "0 0 0 5 0x50" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EraftShardWithoutLeader", alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EraftShardWithoutLeader", alertstate="firing"})
        eval_time: 3m
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]

  - name: "EraftNodeTakesNoPart: a follower is well"
    interval: 1m
    input_series:
      - { series: 'eraft_role{job="eraft", instance="bad", role="failed"}', values: "0 1x60" }
      - { series: 'eraft_role{job="eraft", instance="good", role="failed"}', values: "0x60" }
      - { series: 'eraft_role{job="eraft", instance="bad", role="follower"}', values: "1 0x60" }
      - { series: 'eraft_role{job="eraft", instance="good", role="follower"}', values: "1x60" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EraftNodeTakesNoPart", alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EraftNodeTakesNoPart", alertstate="firing"})
        eval_time: 2m
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]

  - name: "EraftPeerUnreachable: a peer may restart"
    interval: 1m
    input_series:
      - { series: 'eraft_peer_connected{job="eraft", instance="bad", peer="2"}', values: "0x60" }
      - { series: 'eraft_peer_connected{job="eraft", instance="good", peer="2"}', values: "1x3 0 0 1x50" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EraftPeerUnreachable", alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EraftPeerUnreachable", alertstate="firing"})
        eval_time: 5m
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]

  - name: "EraftLeaderChangesOften: restarting all nodes of 100 shards is not often"
    interval: 1m
    input_series:
      - { series: 'eraft_leader_changes_total{job="eraft", instance="bad"}', values: "0+1x60" }
      - { series: 'eraft_leader_changes_total{job="eraft", instance="good"}', values: "0x9 100 200 300x50" }
      - { series: 'eraft_shards_held{job="eraft", instance="bad"}', values: "1x60" }
      - { series: 'eraft_shards_held{job="eraft", instance="good"}', values: "100x60" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EraftLeaderChangesOften", alertstate="firing"})
        eval_time: 8m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EraftLeaderChangesOften", alertstate="firing"})
        eval_time: 20m
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]

  - name: "EraftNodeBehind: a new node has time to catch up"
    interval: 1m
    input_series:
      - { series: 'eraft_shards_behind{job="eraft", instance="bad"}', values: "1x60" }
      - { series: 'eraft_shards_behind{job="eraft", instance="good"}', values: "0x10 8x20 0x30" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EraftNodeBehind", alertstate="firing"})
        eval_time: 29m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EraftNodeBehind", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]

  - name: "EraftDiskFull: a moment with room ends nothing"
    interval: 1m
    input_series:
      - { series: 'eraft_disk_full{job="eraft", instance="bad"}', values: "0 1 0 1" }
      - { series: 'eraft_disk_full{job="eraft", instance="good"}', values: "0x3" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EraftDiskFull", alertstate="firing"})
        eval_time: 0m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EraftDiskFull", alertstate="firing"})
        eval_time: 2m
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]

  - name: "EraftDiskFillsUp: a compaction may take space for a while"
    interval: 1m
    input_series:
      - { series: 'eraft_disk_available_bytes{job="eraft", instance="bad"}', values: "14x20" }
      - { series: 'eraft_disk_available_bytes{job="eraft", instance="good"}', values: "50x5 10x5 50x9" }
      - { series: 'eraft_disk_size_bytes{job="eraft", instance="bad"}', values: "100x20" }
      - { series: 'eraft_disk_size_bytes{job="eraft", instance="good"}', values: "100x20" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EraftDiskFillsUp", alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EraftDiskFillsUp", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]

  - name: "EraftDiskStalled: a sync under way is no stall"
    interval: 1m
    input_series:
      - { series: 'eraft_log_sync_pending_seconds{job="eraft", instance="bad"}', values: "0 45" }
      - { series: 'eraft_log_sync_pending_seconds{job="eraft", instance="good"}', values: "0.002 0.8" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EraftDiskStalled", alertstate="firing"})
        eval_time: 0m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EraftDiskStalled", alertstate="firing"})
        eval_time: 1m
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]

  - name: "EraftDiskSlow: one slow sync of 1000 is borne"
    interval: 1m
    input_series:
      - { series: 'eraft_log_sync_duration_seconds_bucket{job="eraft", instance="bad", le="0.01"}', values: "0+90x60" }
      - {
          series: 'eraft_log_sync_duration_seconds_bucket{job="eraft", instance="good", le="0.01"}',
          values: "0+999x60",
        }
      - { series: 'eraft_log_sync_duration_seconds_bucket{job="eraft", instance="bad", le="0.5"}', values: "0+100x60" }
      - {
          series: 'eraft_log_sync_duration_seconds_bucket{job="eraft", instance="good", le="0.5"}',
          values: "0+1000x60",
        }
      - { series: 'eraft_log_sync_duration_seconds_bucket{job="eraft", instance="bad", le="+Inf"}', values: "0+100x60" }
      - {
          series: 'eraft_log_sync_duration_seconds_bucket{job="eraft", instance="good", le="+Inf"}',
          values: "0+1000x60",
        }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EraftDiskSlow", alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EraftDiskSlow", alertstate="firing"})
        eval_time: 12m
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]

  - name: "EraftLogDamaged: it is told at once"
    interval: 1m
    input_series:
      - { series: 'eraft_log_damaged{job="eraft", instance="bad"}', values: "0 1" }
      - { series: 'eraft_log_damaged{job="eraft", instance="good"}', values: "0 0" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EraftLogDamaged", alertstate="firing"})
        eval_time: 0m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EraftLogDamaged", alertstate="firing"})
        eval_time: 1m
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]

  - name: "EraftStoreStalled: a single stall is borne"
    interval: 1m
    input_series:
      - { series: 'eraft_store_stalled{job="eraft", instance="bad"}', values: "0x9 1 1 0 1 1 0 1 1 0 1 1" }
      - { series: 'eraft_store_stalled{job="eraft", instance="good"}', values: "0x13 1 0x10" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EraftStoreStalled", alertstate="firing"})
        eval_time: 12m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EraftStoreStalled", alertstate="firing"})
        eval_time: 20m
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]

  - name: "EraftWritesSlow: one slow write of 1000 is borne"
    interval: 1m
    input_series:
      - { series: 'eraft_commit_duration_seconds_bucket{job="eraft", instance="bad", le="0.01"}', values: "0+90x60" }
      - { series: 'eraft_commit_duration_seconds_bucket{job="eraft", instance="good", le="0.01"}', values: "0+999x60" }
      - { series: 'eraft_commit_duration_seconds_bucket{job="eraft", instance="bad", le="2.5"}', values: "0+100x60" }
      - { series: 'eraft_commit_duration_seconds_bucket{job="eraft", instance="good", le="2.5"}', values: "0+1000x60" }
      - { series: 'eraft_commit_duration_seconds_bucket{job="eraft", instance="bad", le="+Inf"}', values: "0+100x60" }
      - { series: 'eraft_commit_duration_seconds_bucket{job="eraft", instance="good", le="+Inf"}', values: "0+1000x60" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EraftWritesSlow", alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EraftWritesSlow", alertstate="firing"})
        eval_time: 12m
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]

  - name: "EraftOverloaded: a single burst is borne"
    interval: 1m
    input_series:
      - {
          series: 'eraft_rejected_requests_total{job="eraft", instance="bad", code="ERAFT_OVERLOADED"}',
          values: "0+600x60",
        }
      - {
          series: 'eraft_rejected_requests_total{job="eraft", instance="good", code="ERAFT_OVERLOADED"}',
          values: "0x9 9000x50",
        }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EraftOverloaded", alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EraftOverloaded", alertstate="firing"})
        eval_time: 12m
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]

  - name: "EraftFileDescriptorsLow: other programs are not ours to judge"
    interval: 1m
    input_series:
      - { series: 'process_open_fds{job="eraft", instance="bad"}', values: "760x9" }
      - { series: 'process_open_fds{job="eraft", instance="good"}', values: "760x9" }
      - { series: 'process_max_fds{job="eraft", instance="bad"}', values: "1024x9" }
      - { series: 'process_max_fds{job="eraft", instance="good"}', values: "1024x9" }
      - { series: 'eraft_build_info{job="eraft", instance="bad"}', values: "1x9" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EraftFileDescriptorsLow", alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EraftFileDescriptorsLow", alertstate="firing"})
        eval_time: 5m
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]

  - name: "EraftCertificateExpiresSoon: 14 days before"
    interval: 1m
    input_series:
      - { series: 'eraft_tls_certificate_expiry_timestamp_seconds{job="eraft", instance="bad"}', values: "1209690x9" }
      - { series: 'eraft_tls_certificate_expiry_timestamp_seconds{job="eraft", instance="good"}', values: "9000000x9" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EraftCertificateExpiresSoon", alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EraftCertificateExpiresSoon", alertstate="firing"})
        eval_time: 2m
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]

  - name: "EraftCertificateExpires: 2 days before"
    interval: 1m
    input_series:
      - { series: 'eraft_tls_certificate_expiry_timestamp_seconds{job="eraft", instance="bad"}', values: "172890x9" }
      - { series: 'eraft_tls_certificate_expiry_timestamp_seconds{job="eraft", instance="good"}', values: "900000x9" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EraftCertificateExpires", alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EraftCertificateExpires", alertstate="firing"})
        eval_time: 2m
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]

  - name: "EraftCertificateNotTaken: files may be replaced one by one"
    interval: 1m
    input_series:
      - { series: 'eraft_tls_reload_failed{job="eraft", instance="bad"}', values: "1x9" }
      - { series: 'eraft_tls_reload_failed{job="eraft", instance="good"}', values: "0x4 1 0x4" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EraftCertificateNotTaken", alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EraftCertificateNotTaken", alertstate="firing"})
        eval_time: 5m
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]

  - name: "EraftVersionsDiffer: an upgrade may take hours"
    interval: 1m
    input_series:
      - { series: 'eraft_build_info{job="eraft", instance="a", version="1.0.0"}', values: "1x400" }
      - { series: 'eraft_build_info{job="eraft", instance="b", version="1.1.0"}', values: "1x400" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EraftVersionsDiffer", alertstate="firing"})
        eval_time: 359m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EraftVersionsDiffer", alertstate="firing"})
        eval_time: 360m
        exp_samples: [{ labels: "{}", value: 1 }]

  - name: "EraftLogLinesLost: old losses are over"
    interval: 1m
    input_series:
      - { series: 'eraft_log_lines_dropped_total{job="eraft", instance="bad"}', values: "0 0 5" }
      - { series: 'eraft_log_lines_dropped_total{job="eraft", instance="good"}', values: "7 7 7" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EraftLogLinesLost", alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="EraftLogLinesLost", alertstate="firing"})
        eval_time: 2m
        exp_samples: [{ labels: '{instance="bad"}', value: 1 }]
