# Unit tests of the alert rules, for `promtool test rules`. Each test has an instance or a shard
# that must cause the alert, and one that must not.
rule_files:
  - ../../configs/prometheus-alerts.yml

tests:
  - interval: 1m
    input_series:
      - series: 'up{job="redpoll",instance="a:1"}'
        values: 0+0x70
      - series: 'up{job="redpoll",instance="b:1"}'
        values: 1+0x70
    alert_rule_test:
      - alertname: RedpollNodeDown
        eval_time: 65m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", severity: "critical" }
            exp_annotations:
              summary: "a:1 does not answer scrapes"
  - interval: 1m
    input_series:
      - series: 'redis_cluster_state{job="redpoll",instance="a:1"}'
        values: 0+0x70
      - series: 'redis_cluster_state{job="redpoll",instance="b:1"}'
        values: 1+0x70
    alert_rule_test:
      - alertname: RedpollClusterDown
        eval_time: 65m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", severity: "critical" }
            exp_annotations:
              summary: "a:1 sees the cluster as down; run `redpoll cluster check`"
  - interval: 1m
    input_series:
      - series: 'redis_cluster_slots_fail{job="redpoll",instance="a:1"}'
        values: 5+0x70
      - series: 'redis_cluster_slots_fail{job="redpoll",instance="b:1"}'
        values: 0+0x70
    alert_rule_test:
      - alertname: RedpollSlotsFailing
        eval_time: 65m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", severity: "critical" }
            exp_annotations:
              summary: "a:1 sees 5 slots whose primary has failed and was not replaced"
  - interval: 1m
    input_series:
      - series: 'redis_connected_slaves{job="redpoll",instance="a:1"}'
        values: 0+0x70
      - series: 'redis_cluster_my_slots{job="redpoll",instance="a:1"}'
        values: 100+0x70
      - series: 'redis_connected_slaves{job="redpoll",instance="b:1"}'
        values: 0+0x70
      - series: 'redis_cluster_my_slots{job="redpoll",instance="b:1"}'
        values: 0+0x70
    alert_rule_test:
      - alertname: RedpollShardWithoutReplica
        eval_time: 65m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", severity: "warning" }
            exp_annotations:
              summary: "The primary a:1 owns slots and has no replica"
  - interval: 1m
    input_series:
      - series: 'redis_cluster_node_info{job="redpoll",instance="a:1",shard_id="s1",role="master"}'
        values: 1+0x70
      - series: 'redis_cluster_my_slots{job="redpoll",instance="a:1"}'
        values: 9+0x70
      - series: 'redis_cluster_node_info{job="redpoll",instance="b:1",shard_id="s1",role="master"}'
        values: 1+0x70
      - series: 'redis_cluster_my_slots{job="redpoll",instance="b:1"}'
        values: 9+0x70
      - series: 'redis_cluster_node_info{job="redpoll",instance="c:1",shard_id="s2",role="master"}'
        values: 1+0x70
      - series: 'redis_cluster_my_slots{job="redpoll",instance="c:1"}'
        values: 9+0x70
      - series: 'redis_cluster_node_info{job="redpoll",instance="d:1",shard_id="s2",role="slave"}'
        values: 1+0x70
      - series: 'redis_cluster_my_slots{job="redpoll",instance="d:1"}'
        values: 0+0x70
    alert_rule_test:
      - alertname: RedpollShardWithSeveralPrimaries
        eval_time: 65m
        exp_alerts:
          - exp_labels: { job: "redpoll", shard_id: "s1", severity: "critical" }
            exp_annotations:
              summary: "Several nodes act as the primary of shard s1"
  - interval: 1m
    input_series:
      # A shard in one zone.
      - series: 'redis_cluster_node_info{job="redpoll",instance="a:1",shard_id="s1",role="master",availability_zone="z1"}'
        values: 1+0x70
      - series: 'redis_cluster_my_slots{job="redpoll",instance="a:1"}'
        values: 100+0x70
      - series: 'redis_cluster_node_info{job="redpoll",instance="b:1",shard_id="s1",role="slave",availability_zone="z1"}'
        values: 1+0x70
      - series: 'up{job="redpoll",instance="a:1"}'
        values: 1+0x70
      # A shard in two zones.
      - series: 'redis_cluster_node_info{job="redpoll",instance="c:1",shard_id="s2",role="master",availability_zone="z1"}'
        values: 1+0x70
      - series: 'redis_cluster_my_slots{job="redpoll",instance="c:1"}'
        values: 100+0x70
      - series: 'redis_cluster_node_info{job="redpoll",instance="d:1",shard_id="s2",role="slave",availability_zone="z1"}'
        values: 1+0x70
      - series: 'redis_cluster_node_info{job="redpoll",instance="e:1",shard_id="s2",role="slave",availability_zone="z2"}'
        values: 1+0x70
      # A shard without replicas.
      - series: 'redis_cluster_node_info{job="redpoll",instance="f:1",shard_id="s3",role="master",availability_zone="z1"}'
        values: 1+0x70
      - series: 'redis_cluster_my_slots{job="redpoll",instance="f:1"}'
        values: 100+0x70
      # A shard without slots.
      - series: 'redis_cluster_node_info{job="redpoll",instance="g:1",shard_id="s4",role="master",availability_zone="z1"}'
        values: 1+0x70
      - series: 'redis_cluster_my_slots{job="redpoll",instance="g:1"}'
        values: 0+0x70
      - series: 'redis_cluster_node_info{job="redpoll",instance="h:1",shard_id="s4",role="slave",availability_zone="z1"}'
        values: 1+0x70
      # A cluster with only one zone.
      - series: 'redis_cluster_node_info{job="redpoll-single",instance="a:1",shard_id="s1",role="master",availability_zone="z1"}'
        values: 1+0x70
      - series: 'redis_cluster_my_slots{job="redpoll-single",instance="a:1"}'
        values: 100+0x70
      - series: 'redis_cluster_node_info{job="redpoll-single",instance="b:1",shard_id="s1",role="slave",availability_zone="z1"}'
        values: 1+0x70
      # A cluster in which one node declares no zone.
      - series: 'redis_cluster_node_info{job="redpoll-partial",instance="a:1",shard_id="s1",role="master",availability_zone="z1"}'
        values: 1+0x70
      - series: 'redis_cluster_my_slots{job="redpoll-partial",instance="a:1"}'
        values: 100+0x70
      - series: 'redis_cluster_node_info{job="redpoll-partial",instance="b:1",shard_id="s1",role="slave",availability_zone="z1"}'
        values: 1+0x70
      - series: 'redis_cluster_node_info{job="redpoll-partial",instance="c:1",shard_id="s2",role="master",availability_zone=""}'
        values: 1+0x70
      - series: 'redis_cluster_my_slots{job="redpoll-partial",instance="c:1"}'
        values: 100+0x70
      # A cluster in which one node does not answer.
      - series: 'redis_cluster_node_info{job="redpoll-down",instance="a:1",shard_id="s1",role="master",availability_zone="z1"}'
        values: 1+0x70
      - series: 'redis_cluster_my_slots{job="redpoll-down",instance="a:1"}'
        values: 100+0x70
      - series: 'redis_cluster_node_info{job="redpoll-down",instance="b:1",shard_id="s1",role="slave",availability_zone="z1"}'
        values: 1+0x70
      - series: 'up{job="redpoll-down",instance="c:1"}'
        values: 0+0x70
    alert_rule_test:
      - alertname: RedpollShardInOneZone
        eval_time: 14m
      - alertname: RedpollShardInOneZone
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", shard_id: "s1", role: "master", availability_zone: "z1", severity: "warning" }
            exp_annotations:
              summary: "a:1 and all its replicas are in zone z1"
          - exp_labels: { job: "redpoll-single", instance: "a:1", shard_id: "s1", role: "master", availability_zone: "z1", severity: "warning" }
            exp_annotations:
              summary: "a:1 and all its replicas are in zone z1"
  - interval: 1m
    input_series:
      - series: 'redis_cluster_migrating_slots{job="redpoll",instance="a:1"}'
        values: 0+0x70
      - series: 'redis_cluster_importing_slots{job="redpoll",instance="a:1"}'
        values: 1+0x70
      - series: 'redis_cluster_migrating_slots{job="redpoll",instance="b:1"}'
        values: 0+0x70
      - series: 'redis_cluster_importing_slots{job="redpoll",instance="b:1"}'
        values: 0+0x70
    alert_rule_test:
      - alertname: RedpollSlotLeftOpen
        eval_time: 65m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", severity: "warning" }
            exp_annotations:
              summary: "a:1 has had MIGRATING or IMPORTING slots for an hour; run `redpoll cluster check`"
  - interval: 1m
    input_series:
      - series: 'redis_sentinel_master_status{job="redpoll",instance="a:1",master_name="m"}'
        values: 0+0x70
      - series: 'redis_sentinel_master_status{job="redpoll",instance="b:1",master_name="m"}'
        values: 1+0x70
    alert_rule_test:
      - alertname: RedpollSentinelPrimaryDown
        eval_time: 65m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", master_name: "m", severity: "critical" }
            exp_annotations:
              summary: "The sentinel a:1 sees m as down"
  - interval: 1m
    input_series:
      - series: 'redis_sentinel_master_ckquorum_status{job="redpoll",instance="a:1",master_name="m",message="text"}'
        values: 0+0x70
      - series: 'redis_sentinel_master_ckquorum_status{job="redpoll",instance="b:1",master_name="m",message="text"}'
        values: 1+0x70
    alert_rule_test:
      - alertname: RedpollSentinelWithoutQuorum
        eval_time: 65m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", master_name: "m", severity: "critical" }
            exp_annotations:
              summary: "The sentinel a:1 could not fail m over; run SENTINEL CKQUORUM"
  - interval: 1m
    input_series:
      - series: 'redis_master_link_up{job="redpoll",instance="a:1"}'
        values: 0+0x70
      - series: 'redis_master_link_up{job="redpoll",instance="b:1"}'
        values: 1+0x70
    alert_rule_test:
      - alertname: RedpollReplicaLinkDown
        eval_time: 65m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", severity: "warning" }
            exp_annotations:
              summary: "The replica a:1 is not in sync with its primary"
  - interval: 1m
    input_series:
      - series: 'redis_repl_max_lag_seconds{job="redpoll",instance="a:1"}'
        values: 6+0x70
      - series: 'redis_repl_max_lag_seconds{job="redpoll",instance="b:1"}'
        values: 5+0x70
    alert_rule_test:
      - alertname: RedpollReplicaLagging
        eval_time: 65m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", severity: "warning" }
            exp_annotations:
              summary: "A replica of a:1 is 6 seconds behind"
  - interval: 1m
    input_series:
      - series: 'redis_shard_guarantee{job="redpoll",instance="a:1",state="waiting"}'
        values: 1+0x70
      - series: 'redis_shard_guarantee{job="redpoll",instance="b:1",state="waiting"}'
        values: 0+0x70
      - series: 'redis_shard_guarantee{job="redpoll",instance="c:1",state="starting"}'
        values: 1+0x70
      - series: 'redis_shard_problem{job="redpoll",instance="c:1",problem="unassigned"}'
        values: 1+0x70
    alert_rule_test:
      - alertname: RedpollGuaranteeInactive
        eval_time: 65m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", state: "waiting", severity: "warning" }
            exp_annotations:
              summary: "The guarantee of min-replicas-to-ack is waiting on a:1; see INFO replication"
  - interval: 1m
    input_series:
      - series: 'redis_shard_problem{job="redpoll",instance="a:1",problem="members-lost"}'
        values: 1+0x70
      - series: 'redis_shard_problem{job="redpoll",instance="b:1",problem="members-lost"}'
        values: 0+0x70
      - series: 'redis_shard_problem{job="redpoll",instance="c:1",problem="too-few-replicas"}'
        values: 1+0x70
    alert_rule_test:
      - alertname: RedpollShardRefusesWrites
        eval_time: 65m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", problem: "members-lost", severity: "critical" }
            exp_annotations:
              summary: "The shard of a:1 refuses writes (members-lost); see shard_remedy in INFO"
          - exp_labels: { job: "redpoll", instance: "c:1", problem: "too-few-replicas", severity: "critical" }
            exp_annotations:
              summary: "The shard of c:1 refuses writes (too-few-replicas); see shard_remedy in INFO"
  - interval: 1m
    input_series:
      - series: 'redis_rdb_last_bgsave_status{job="redpoll",instance="a:1"}'
        values: 0+0x70
      - series: 'redis_rdb_last_bgsave_status{job="redpoll",instance="b:1"}'
        values: 1+0x70
    alert_rule_test:
      - alertname: RedpollSaveFailed
        eval_time: 65m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", severity: "critical" }
            exp_annotations:
              summary: "The last save of a:1 has failed"
  - interval: 1m
    input_series:
      - series: 'redis_aof_last_write_status{job="redpoll",instance="a:1"}'
        values: 1+0x70
      - series: 'redis_aof_last_bgrewrite_status{job="redpoll",instance="a:1"}'
        values: 0+0x70
      - series: 'redis_aof_last_write_status{job="redpoll",instance="b:1"}'
        values: 1+0x70
      - series: 'redis_aof_last_bgrewrite_status{job="redpoll",instance="b:1"}'
        values: 1+0x70
    alert_rule_test:
      - alertname: RedpollAofFailed
        eval_time: 65m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", severity: "critical" }
            exp_annotations:
              summary: "a:1 cannot write or rewrite its AOF"
  - interval: 1m
    input_series:
      - series: 'redis_memory_used_bytes{job="redpoll",instance="a:1"}'
        values: 91+0x70
      - series: 'redis_memory_max_bytes{job="redpoll",instance="a:1"}'
        values: 100+0x70
      - series: 'redis_instance_info{job="redpoll",instance="a:1",maxmemory_policy="noeviction"}'
        values: 1+0x70
      - series: 'redis_memory_used_bytes{job="redpoll",instance="b:1"}'
        values: 90+0x70
      - series: 'redis_memory_max_bytes{job="redpoll",instance="b:1"}'
        values: 100+0x70
      - series: 'redis_instance_info{job="redpoll",instance="b:1",maxmemory_policy="noeviction"}'
        values: 1+0x70
    alert_rule_test:
      - alertname: RedpollMemoryNearLimit
        eval_time: 65m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", severity: "warning" }
            exp_annotations:
              summary: "a:1 uses over 90 % of maxmemory and evicts nothing"
  - interval: 1m
    input_series:
      - series: 'redis_memory_used_rss_bytes{job="redpoll",instance="a:1"}'
        values: 91+0x70
      - series: 'redis_cgroup_memory_limit_bytes{job="redpoll",instance="a:1"}'
        values: 100+0x70
      - series: 'redis_total_system_memory_bytes{job="redpoll",instance="a:1"}'
        values: 1000+0x70
      - series: 'redis_memory_used_rss_bytes{job="redpoll",instance="b:1"}'
        values: 91+0x70
      - series: 'redis_cgroup_memory_limit_bytes{job="redpoll",instance="b:1"}'
        values: 0+0x70
      - series: 'redis_total_system_memory_bytes{job="redpoll",instance="b:1"}'
        values: 1000+0x70
    alert_rule_test:
      - alertname: RedpollMemoryNearSystemLimit
        eval_time: 65m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", severity: "warning" }
            exp_annotations:
              summary: "a:1 uses over 90 % of the memory of its container or machine"
  - interval: 1m
    input_series:
      - series: 'redis_connected_clients{job="redpoll",instance="a:1"}'
        values: 91+0x70
      - series: 'redis_config_maxclients{job="redpoll",instance="a:1"}'
        values: 100+0x70
      - series: 'redis_connected_clients{job="redpoll",instance="b:1"}'
        values: 90+0x70
      - series: 'redis_config_maxclients{job="redpoll",instance="b:1"}'
        values: 100+0x70
    alert_rule_test:
      - alertname: RedpollClientsNearLimit
        eval_time: 65m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", severity: "warning" }
            exp_annotations:
              summary: "a:1 has over 90 % of maxclients"
  - interval: 1m
    input_series:
      - series: 'redis_rejected_connections_total{job="redpoll",instance="a:1"}'
        values: 0+1x70
      - series: 'redis_rejected_connections_total{job="redpoll",instance="b:1"}'
        values: 7+0x70
    alert_rule_test:
      - alertname: RedpollConnectionsRejected
        eval_time: 65m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", severity: "warning" }
            exp_annotations:
              summary: "a:1 rejects connections"
  - interval: 1m
    input_series:
      - series: 'redis_worker_busy_seconds_total{job="redpoll",instance="a:1",worker="0"}'
        values: 0+57x70
      - series: 'redis_worker_busy_seconds_total{job="redpoll",instance="b:1",worker="0"}'
        values: 0+51x70
    alert_rule_test:
      - alertname: RedpollWorkerSaturated
        eval_time: 65m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", severity: "warning" }
            exp_annotations:
              summary: "A worker of a:1 is busy for over 90 % of the time"
  - interval: 1m
    input_series:
      - series: 'redis_worker_tick_age_seconds{job="redpoll",instance="a:1",worker="0"}'
        values: 11+0x70
      - series: 'redis_worker_tick_age_seconds{job="redpoll",instance="b:1",worker="0"}'
        values: 10+0x70
    alert_rule_test:
      - alertname: RedpollWorkerStalled
        eval_time: 65m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", severity: "critical" }
            exp_annotations:
              summary: "A worker of a:1 has served no client for over 10 seconds"
  - interval: 1m
    input_series:
      - series: 'redis_request_duration_seconds_bucket{job="redpoll",instance="a:1",le="0.1"}'
        values: 0+980x70
      - series: 'redis_request_duration_seconds_bucket{job="redpoll",instance="a:1",le="0.25"}'
        values: 0+1000x70
      - series: 'redis_request_duration_seconds_bucket{job="redpoll",instance="a:1",le="+Inf"}'
        values: 0+1000x70
      - series: 'redis_request_duration_seconds_bucket{job="redpoll",instance="b:1",le="0.1"}'
        values: 0+995x70
      - series: 'redis_request_duration_seconds_bucket{job="redpoll",instance="b:1",le="0.25"}'
        values: 0+1000x70
      - series: 'redis_request_duration_seconds_bucket{job="redpoll",instance="b:1",le="+Inf"}'
        values: 0+1000x70
    alert_rule_test:
      - alertname: RedpollRequestsSlow
        eval_time: 65m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", severity: "warning" }
            exp_annotations:
              summary: "Over 1 % of the requests to a:1 take more than 100 ms"
  - interval: 1m
    input_series:
      - series: 'redis_tls_certificate_expiry_timestamp_seconds{job="redpoll",instance="a:1",certificate="server"}'
        values: 1123200+0x70
      - series: 'redis_tls_certificate_expiry_timestamp_seconds{job="redpoll",instance="b:1",certificate="server"}'
        values: 1296000+0x70
    alert_rule_test:
      - alertname: RedpollCertificateExpiring
        eval_time: 65m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", certificate: "server", severity: "warning" }
            exp_annotations:
              summary: "The server certificate of a:1 expires within 14 days"
  - interval: 1m
    input_series:
      - series: 'redis_refusal{job="redpoll",instance="a:1",reason="out-of-memory"}'
        values: 1+0x70
      - series: 'redis_refusal{job="redpoll",instance="b:1",reason="loading"}'
        values: 1+0x70
    alert_rule_test:
      - alertname: RedpollNodeRefusesCommands
        eval_time: 65m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", reason: "out-of-memory", severity: "critical" }
            exp_annotations:
              summary: "a:1 refuses or delays commands (out-of-memory)"
  - interval: 1m
    input_series:
      - series: 'redis_autopilot_state{job="redpoll",instance="a:1",state="blocked"}'
        values: 1+0x70
      - series: 'redis_autopilot_state{job="redpoll",instance="a:1",state="ok"}'
        values: 0+0x70
      - series: 'redis_autopilot_state{job="redpoll",instance="b:1",state="blocked"}'
        values: 0+0x70
      - series: 'redis_autopilot_state{job="redpoll",instance="b:1",state="ok"}'
        values: 1+0x70
    alert_rule_test:
      - alertname: RedpollAutopilotBlocked
        eval_time: 65m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", state: "blocked", severity: "critical" }
            exp_annotations:
              summary: "The autopilot of a:1 needs an operator; see autopilot_reason in INFO"
      - alertname: RedpollAutopilotUnfinished
        eval_time: 65m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", state: "ok", severity: "warning" }
            exp_annotations:
              summary: "The cluster of a:1 lacks its desired shape; see autopilot_reason in INFO"
  - interval: 1m
    input_series:
      - series: 'redis_stalling{job="redpoll",instance="a:1"}'
        values: 1+0x9
      - series: 'redis_stalling{job="redpoll",instance="b:1"}'
        values: 0+0x9
    alert_rule_test:
      - alertname: RedpollNodeStalling
        eval_time: 1m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", severity: "warning" }
            exp_annotations:
              summary: "a:1 freezes repeatedly; check its host for overload, CPU throttling and swapping"
  - interval: 15s
    input_series:
      - series: 'redis_gateway_timeouts_total{job="redpoll",instance="a:1"}'
        values: 0+0x11 1+1x36
      # One failover, whose timeouts appear in three scrapes.
      - series: 'redis_gateway_timeouts_total{job="redpoll-failover",instance="a:1"}'
        values: 0+0x11 100 400 500+0x36
    alert_rule_test:
      - alertname: RedpollGatewayTimeouts
        eval_time: 5m
      - alertname: RedpollGatewayTimeouts
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: "redpoll", severity: "warning" }
            exp_annotations:
              summary: "The gateways of redpoll keep failing requests for a shard; run `redpoll cluster check`"
  - interval: 1m
    input_series:
      # One refusal in five minutes.
      - series: 'redis_cluster_refused_ops{job="redpoll",instance="a:1"}'
        values: 0+0x4 1+0x4 2+0x4 3+0x4 4+0x4 5+0x4
      - series: 'redis_cluster_refused_ops{job="redpoll-once",instance="a:1"}'
        values: 0+0x4 500+0x24
    alert_rule_test:
      - alertname: RedpollShardingRefusals
        eval_time: 19m
      - alertname: RedpollShardingRefusals
        eval_time: 21m
        exp_alerts:
          - exp_labels: { job: "redpoll", severity: "warning" }
            exp_annotations:
              summary: "redpoll keeps refusing requests because of sharding; `redpoll cluster check` names them"
  - interval: 1m
    input_series:
      - series: 'redis_commands_processed_total{job="redpoll",instance="a:1"}'
        values: 0+10000x20
      - series: 'redis_errors_total{job="redpoll",instance="a:1",err="OOM"}'
        values: 0+60x20
      - series: 'redis_errors_total{job="redpoll",instance="b:1",err="LOADING"}'
        values: 0+50x20
      # Just under 1 %, besides redirects.
      - series: 'redis_commands_processed_total{job="redpoll-redirects",instance="a:1"}'
        values: 0+10000x20
      - series: 'redis_errors_total{job="redpoll-redirects",instance="a:1",err="OOM"}'
        values: 0+90x20
      - series: 'redis_errors_total{job="redpoll-redirects",instance="a:1",err="MOVED"}'
        values: 0+500x20
      - series: 'redis_errors_total{job="redpoll-redirects",instance="a:1",err="ASK"}'
        values: 0+500x20
      - series: 'redis_errors_total{job="redpoll-redirects",instance="a:1",err="REDIRECT"}'
        values: 0+500x20
      # One ERR for each connection.
      - series: 'redis_commands_processed_total{job="redpoll-probes",instance="a:1"}'
        values: 0+2400x20
      - series: 'redis_connections_received_total{job="redpoll-probes",instance="a:1"}'
        values: 0+120x20
      - series: 'redis_errors_total{job="redpoll-probes",instance="a:1",err="ERR"}'
        values: 0+120x20
      # Further ERRs, among requests that a gateway splits into a hundred commands each.
      - series: 'redis_commands_processed_total{job="redpoll-split",instance="a:1"}'
        values: 0+240000x20
      - series: 'redis_request_duration_seconds_count{job="redpoll-split",instance="a:1"}'
        values: 0+2400x20
      - series: 'redis_connections_received_total{job="redpoll-split",instance="a:1"}'
        values: 0+120x20
      - series: 'redis_errors_total{job="redpoll-split",instance="a:1",err="ERR"}'
        values: 0+150x20
      # An idle cluster.
      - series: 'redis_commands_processed_total{job="redpoll-idle",instance="a:1"}'
        values: 0+10x20
      - series: 'redis_errors_total{job="redpoll-idle",instance="a:1",err="OOM"}'
        values: 0+5x20
    alert_rule_test:
      - alertname: RedpollErrorReplies
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: "redpoll", severity: "warning" }
            exp_annotations:
              summary: "Over 1 % of the requests to redpoll fail; see INFO errorstats"
          - exp_labels: { job: "redpoll-split", severity: "warning" }
            exp_annotations:
              summary: "Over 1 % of the requests to redpoll-split fail; see INFO errorstats"
  - interval: 1m
    input_series:
      - series: 'redis_keyspace_misses_total{job="redpoll",instance="a:1"}'
        values: 0+140x60 8690+290x30
      - series: 'redis_keyspace_hits_total{job="redpoll",instance="a:1"}'
        values: 0+860x60 52310+710x30
      # Less than doubled.
      - series: 'redis_keyspace_misses_total{job="redpoll-slight",instance="a:1"}'
        values: 0+140x60 8670+270x30
      - series: 'redis_keyspace_hits_total{job="redpoll-slight",instance="a:1"}'
        values: 0+860x60 52330+730x30
      # Tripled, by four points or by six.
      - series: 'redis_keyspace_misses_total{job="redpoll-small",instance="a:1"}'
        values: 0+20x60 1260+60x30
      - series: 'redis_keyspace_hits_total{job="redpoll-small",instance="a:1"}'
        values: 0+980x60 59740+940x30
      - series: 'redis_keyspace_misses_total{job="redpoll-six",instance="a:1"}'
        values: 0+20x60 1280+80x30
      - series: 'redis_keyspace_hits_total{job="redpoll-six",instance="a:1"}'
        values: 0+980x60 59720+920x30
      # Too few reads.
      - series: 'redis_keyspace_misses_total{job="redpoll-idle",instance="a:1"}'
        values: 0+5x60 325+25x30
      - series: 'redis_keyspace_hits_total{job="redpoll-idle",instance="a:1"}'
        values: 0+45x60 2725+25x30
    alert_rule_test:
      - alertname: RedpollMissRatioDoubled
        eval_time: 65m
      - alertname: RedpollMissRatioDoubled
        eval_time: 85m
        exp_alerts:
          - exp_labels: { job: "redpoll", severity: "warning" }
            exp_annotations:
              summary: "29% of the reads of redpoll miss, twice the share of an hour ago; run `redpoll cluster key-groups`"
          - exp_labels: { job: "redpoll-six", severity: "warning" }
            exp_annotations:
              summary: "8% of the reads of redpoll-six miss, twice the share of an hour ago; run `redpoll cluster key-groups`"
  - interval: 1m
    input_series:
      # A host with two nodes of five, which are two primaries of three.
      - series: 'redis_cluster_node_info{job="redpoll",instance="a:1",shard_id="s1",availability_zone="z1",host="h1"}'
        values: 1+0x20
      - series: 'redis_cluster_my_slots{job="redpoll",instance="a:1"}'
        values: 100+0x20
      - series: 'redis_cluster_node_info{job="redpoll",instance="b:1",shard_id="s1",availability_zone="z2",host="h2"}'
        values: 1+0x20
      - series: 'redis_cluster_node_info{job="redpoll",instance="c:1",shard_id="s2",availability_zone="z1",host="h1"}'
        values: 1+0x20
      - series: 'redis_cluster_my_slots{job="redpoll",instance="c:1"}'
        values: 100+0x20
      - series: 'redis_cluster_node_info{job="redpoll",instance="d:1",shard_id="s2",availability_zone="z3",host="h3"}'
        values: 1+0x20
      - series: 'redis_cluster_node_info{job="redpoll",instance="e:1",shard_id="s3",availability_zone="z2",host="h2"}'
        values: 1+0x20
      - series: 'redis_cluster_my_slots{job="redpoll",instance="e:1"}'
        values: 100+0x20
      # A host with half of the nodes, which are the whole of one shard.
      - series: 'redis_cluster_node_info{job="redpoll-half",instance="a:1",shard_id="s1",availability_zone="z1",host="h1"}'
        values: 1+0x20
      - series: 'redis_cluster_my_slots{job="redpoll-half",instance="a:1"}'
        values: 100+0x20
      - series: 'redis_cluster_node_info{job="redpoll-half",instance="b:1",shard_id="s1",availability_zone="z1",host="h1"}'
        values: 1+0x20
      - series: 'redis_cluster_node_info{job="redpoll-half",instance="c:1",shard_id="s2",availability_zone="z2",host="h2"}'
        values: 1+0x20
      - series: 'redis_cluster_my_slots{job="redpoll-half",instance="c:1"}'
        values: 100+0x20
      - series: 'redis_cluster_node_info{job="redpoll-half",instance="d:1",shard_id="s2",availability_zone="z3",host="h3"}'
        values: 1+0x20
      # A host with all primaries.
      - series: 'redis_cluster_node_info{job="redpoll-primaries",instance="a:1",shard_id="s1",availability_zone="z1",host="h1"}'
        values: 1+0x20
      - series: 'redis_cluster_my_slots{job="redpoll-primaries",instance="a:1"}'
        values: 100+0x20
      - series: 'redis_cluster_node_info{job="redpoll-primaries",instance="b:1",shard_id="s1",availability_zone="z2",host="h2"}'
        values: 1+0x20
      - series: 'redis_cluster_node_info{job="redpoll-primaries",instance="c:1",shard_id="s1",availability_zone="z3",host="h3"}'
        values: 1+0x20
      - series: 'redis_cluster_node_info{job="redpoll-primaries",instance="d:1",shard_id="s2",availability_zone="z1",host="h1"}'
        values: 1+0x20
      - series: 'redis_cluster_my_slots{job="redpoll-primaries",instance="d:1"}'
        values: 100+0x20
      - series: 'redis_cluster_node_info{job="redpoll-primaries",instance="e:1",shard_id="s2",availability_zone="z4",host="h4"}'
        values: 1+0x20
      # A single shard.
      - series: 'redis_cluster_node_info{job="redpoll-shard",instance="a:1",shard_id="s1",availability_zone="z1",host="h1"}'
        values: 1+0x20
      - series: 'redis_cluster_my_slots{job="redpoll-shard",instance="a:1"}'
        values: 100+0x20
      - series: 'redis_cluster_node_info{job="redpoll-shard",instance="b:1",shard_id="s1",availability_zone="z2",host="h2"}'
        values: 1+0x20
      - series: 'redis_cluster_node_info{job="redpoll-shard",instance="c:1",shard_id="s1",availability_zone="z3",host="h3"}'
        values: 1+0x20
      # A cluster on one host.
      - series: 'redis_cluster_node_info{job="redpoll-single",instance="a:1",shard_id="s1",availability_zone="z1",host="h1"}'
        values: 1+0x20
      - series: 'redis_cluster_my_slots{job="redpoll-single",instance="a:1"}'
        values: 100+0x20
      - series: 'redis_cluster_node_info{job="redpoll-single",instance="b:1",shard_id="s1",availability_zone="z1",host="h1"}'
        values: 1+0x20
      # A cluster without hosts and zones.
      - series: 'redis_cluster_node_info{job="redpoll-unknown",instance="a:1",shard_id="s1"}'
        values: 1+0x20
      - series: 'redis_cluster_my_slots{job="redpoll-unknown",instance="a:1"}'
        values: 100+0x20
      - series: 'redis_cluster_node_info{job="redpoll-unknown",instance="b:1",shard_id="s1"}'
        values: 1+0x20
      # A cluster in which one node does not answer.
      - series: 'redis_cluster_node_info{job="redpoll-down",instance="a:1",shard_id="s1",availability_zone="z1",host="h1"}'
        values: 1+0x20
      - series: 'redis_cluster_my_slots{job="redpoll-down",instance="a:1"}'
        values: 100+0x20
      - series: 'redis_cluster_node_info{job="redpoll-down",instance="b:1",shard_id="s1",availability_zone="z1",host="h1"}'
        values: 1+0x20
      - series: 'redis_cluster_node_info{job="redpoll-down",instance="c:1",shard_id="s2",availability_zone="z2",host="h2"}'
        values: 1+0x20
      - series: 'redis_cluster_my_slots{job="redpoll-down",instance="c:1"}'
        values: 100+0x20
      - series: 'up{job="redpoll-down",instance="d:1"}'
        values: 0+0x20
    alert_rule_test:
      - alertname: RedpollZoneIsCritical
        eval_time: 14m
      - alertname: RedpollZoneIsCritical
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: "redpoll-half", availability_zone: "z1", severity: "warning" }
            exp_annotations:
              summary: "The zone z1 has at least half of the nodes of redpoll-half, or all primaries"
          - exp_labels: { job: "redpoll-primaries", availability_zone: "z1", severity: "warning" }
            exp_annotations:
              summary: "The zone z1 has at least half of the nodes of redpoll-primaries, or all primaries"
      - alertname: RedpollHostIsCritical
        eval_time: 14m
      - alertname: RedpollHostIsCritical
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: "redpoll-half", host: "h1", severity: "warning" }
            exp_annotations:
              summary: "The host h1 has at least half of the nodes of redpoll-half, or all primaries"
          - exp_labels: { job: "redpoll-primaries", host: "h1", severity: "warning" }
            exp_annotations:
              summary: "The host h1 has at least half of the nodes of redpoll-primaries, or all primaries"
      - alertname: RedpollShardOnOneHost
        eval_time: 14m
      - alertname: RedpollShardOnOneHost
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: "redpoll-half", instance: "a:1", shard_id: "s1", availability_zone: "z1", host: "h1", severity: "warning" }
            exp_annotations:
              summary: "a:1 and all its replicas are on the host h1"
          - exp_labels: { job: "redpoll-single", instance: "a:1", shard_id: "s1", availability_zone: "z1", host: "h1", severity: "warning" }
            exp_annotations:
              summary: "a:1 and all its replicas are on the host h1"
  - interval: 1m
    input_series:
      - series: 'redis_instance_info{job="redpoll",instance="a:1",role="master"}'
        values: 1+0x5
      - series: 'redis_db_memory_used_bytes{job="redpoll",instance="a:1",db="db0"}'
        values: 81+0x5
      - series: 'redis_db_memory_limit_bytes{job="redpoll",instance="a:1",db="db0",policy="noeviction"}'
        values: 100+0x5
      - series: 'redis_db_memory_used_bytes{job="redpoll",instance="a:1",db="db1"}'
        values: 80+0x5
      - series: 'redis_db_memory_limit_bytes{job="redpoll",instance="a:1",db="db1",policy="noeviction"}'
        values: 100+0x5
      - series: 'redis_db_memory_used_bytes{job="redpoll",instance="a:1",db="db2"}'
        values: 100+0x5
      - series: 'redis_db_memory_limit_bytes{job="redpoll",instance="a:1",db="db2",policy="allkeys-adaptive"}'
        values: 100+0x5
      - series: 'redis_db_kept_bytes{job="redpoll",instance="a:1",db="db3"}'
        values: 81+0x5
      - series: 'redis_db_kept_limit_bytes{job="redpoll",instance="a:1",db="db3"}'
        values: 100+0x5
      - series: 'redis_db_kept_bytes{job="redpoll",instance="a:1",db="db4"}'
        values: 80+0x5
      - series: 'redis_db_kept_limit_bytes{job="redpoll",instance="a:1",db="db4"}'
        values: 100+0x5
    alert_rule_test:
      - alertname: RedpollBacklogNearLimit
        eval_time: 2m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", db: "db3", severity: "warning" }
            exp_annotations:
              summary: "The jobs of db3 on a:1 use over 80 % of the memory at which producers get OOM"
      - alertname: RedpollDatabaseNearLimit
        eval_time: 2m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", db: "db0", severity: "warning" }
            exp_annotations:
              summary: "db0 on a:1 uses over 80 % of its limit, at which writes may get OOM"
  - interval: 1m
    input_series:
      - series: 'redis_cluster_my_slots{job="redpoll",instance="a:1"}'
        values: 5000+0x20
      - series: 'redis_cluster_my_slots{job="redpoll",instance="b:1"}'
        values: 5000+0x20
      - series: 'redis_placement_home{job="redpoll",instance="a:1"}'
        values: 1+0x20
      - series: 'redis_placement_home{job="redpoll",instance="b:1"}'
        values: 0+0x20
      - series: 'redis_placement_whole_databases{job="redpoll",instance="a:1"}'
        values: 1+0x20
      - series: 'redis_placement_command_rate{job="redpoll",instance="a:1"}'
        values: 2001+0x20
      - series: 'redis_placement_command_rate{job="redpoll",instance="b:1"}'
        values: 1000+0x20
      - series: 'redis_memory_max_bytes{job="redpoll",instance="a:1"}'
        values: 100+0x20
      - series: 'redis_db_whole{job="redpoll",instance="a:1",db="db0"}'
        values: 1+0x20
      - series: 'redis_db_memory_used_bytes{job="redpoll",instance="a:1",db="db0"}'
        values: 51+0x20
      - series: 'redis_db_evicted_while_whole_total{job="redpoll",instance="a:1",db="db0"}'
        values: 0+1x20
      - series: 'redis_cluster_my_slots{job="redpoll-calm",instance="a:1"}'
        values: 5000+0x20
      - series: 'redis_cluster_my_slots{job="redpoll-calm",instance="b:1"}'
        values: 5000+0x20
      - series: 'redis_placement_home{job="redpoll-calm",instance="a:1"}'
        values: 1+0x20
      - series: 'redis_placement_home{job="redpoll-calm",instance="b:1"}'
        values: 0+0x20
      - series: 'redis_placement_whole_databases{job="redpoll-calm",instance="a:1"}'
        values: 1+0x20
      - series: 'redis_placement_command_rate{job="redpoll-calm",instance="a:1"}'
        values: 2000+0x20
      - series: 'redis_placement_command_rate{job="redpoll-calm",instance="b:1"}'
        values: 1000+0x20
      - series: 'redis_memory_max_bytes{job="redpoll-calm",instance="a:1"}'
        values: 100+0x20
      - series: 'redis_db_whole{job="redpoll-calm",instance="a:1",db="db0"}'
        values: 1+0x20
      - series: 'redis_db_memory_used_bytes{job="redpoll-calm",instance="a:1",db="db0"}'
        values: 50+0x20
      - series: 'redis_db_evicted_while_whole_total{job="redpoll-calm",instance="a:1",db="db0"}'
        values: 5+0x20
    alert_rule_test:
      - alertname: RedpollWholeDatabaseEvicts
        eval_time: 18m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", db: "db0", severity: "warning" }
            exp_annotations:
              summary: "db0 is whole, and evicts keys on a:1; run `redpoll cluster check`"
      - alertname: RedpollHomeShardBusy
        eval_time: 18m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", severity: "warning" }
            exp_annotations:
              summary: "a:1 has the whole databases, and is over twice as busy as the other shards"
      - alertname: RedpollHomeShardFull
        eval_time: 18m
        exp_alerts:
          - exp_labels: { job: "redpoll", instance: "a:1", severity: "warning" }
            exp_annotations:
              summary: "The whole databases take over half of the memory of a:1"
