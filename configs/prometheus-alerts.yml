# Alert rules for redpoll's /metrics. They expect one job per cluster, named "redpoll" or
# "redpoll-NAME". docs/operating/monitoring.md describes the metrics.
groups:
  - name: redpoll-availability
    rules:
      - alert: RedpollNodeDown
        expr: up{job=~"redpoll.*"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer scrapes"
      - alert: RedpollClusterDown
        expr: redis_cluster_state == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} sees the cluster as down; run `redpoll cluster check`"
      # The other reasons have their own alerts, or pass by themselves.
      - alert: RedpollNodeRefusesCommands
        expr: redis_refusal{reason!~"loading|cluster-down|save-failed|no-election-quorum|max-clients"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} refuses or delays commands ({{ $labels.reason }})"
      - alert: RedpollNodeStalling
        expr: redis_stalling == 1
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} freezes repeatedly; check its host for overload, CPU throttling and swapping"
      # The timeouts of one failover leave the window well before the three minutes have passed.
      - alert: RedpollGatewayTimeouts
        expr: sum by (job) (rate(redis_gateway_timeouts_total[2m])) > 0
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: "The gateways of {{ $labels.job }} keep failing requests for a shard; run `redpoll cluster check`"
      # Libraries often swallow these errors, so any rate counts. One mistyped command leaves the
      # window before the alert fires.
      - alert: RedpollShardingRefusals
        expr: sum by (job) (rate(redis_cluster_refused_ops[10m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} keeps refusing requests because of sharding; `redpoll cluster check` names them"
      # One ERR per connection is normal, because client libraries probe for features. A gateway
      # splits a request into many commands, so commands count only if no request is timed. The last
      # condition ignores a few errors on an idle cluster.
      - alert: RedpollErrorReplies
        expr: >-
          sum by (job) (
            rate(redis_errors_total{err!~"MOVED|ASK|REDIRECT|ERR"}[5m])
            or clamp_min(
              sum by (job) (rate(redis_errors_total{err="ERR"}[5m]))
              - sum by (job) (rate(redis_connections_received_total[5m])), 0))
          > 0.01 * (
            sum by (job) (rate(redis_request_duration_seconds_count[5m])) > 0
            or sum by (job) (rate(redis_commands_processed_total[5m])))
          > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Over 1 % of the requests to {{ $labels.job }} fail; see INFO errorstats"
      - alert: RedpollSlotsFailing
        expr: redis_cluster_slots_fail > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} sees {{ $value }} slots whose primary has failed and was not replaced"
      - alert: RedpollShardWithoutReplica
        expr: redis_connected_slaves == 0 and on (job, instance) redis_cluster_my_slots > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The primary {{ $labels.instance }} owns slots and has no replica"
      - alert: RedpollShardWithSeveralPrimaries
        expr: >-
          count by (job, shard_id) (redis_cluster_node_info{role="master"} and on (job, instance)
          redis_cluster_my_slots > 0) > 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Several nodes act as the primary of shard {{ $labels.shard_id }}"
      - alert: RedpollSlotLeftOpen
        expr: redis_cluster_migrating_slots + redis_cluster_importing_slots > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has had MIGRATING or IMPORTING slots for an hour; run `redpoll cluster check`"
      - alert: RedpollSentinelPrimaryDown
        expr: redis_sentinel_master_status == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The sentinel {{ $labels.instance }} sees {{ $labels.master_name }} as down"
      - alert: RedpollSentinelWithoutQuorum
        expr: min by (job, instance, master_name) (redis_sentinel_master_ckquorum_status) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The sentinel {{ $labels.instance }} could not fail {{ $labels.master_name }} over; run SENTINEL CKQUORUM"

  - name: redpoll-durability
    rules:
      - alert: RedpollReplicaLinkDown
        expr: redis_master_link_up == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The replica {{ $labels.instance }} is not in sync with its primary"
      - alert: RedpollReplicaLagging
        expr: redis_repl_max_lag_seconds > 5
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "A replica of {{ $labels.instance }} is {{ $value }} seconds behind"
      # Selects each primary with slots whose shard has several nodes, but only one zone. The rule
      # is silent while the zone of any node is unknown.
      - alert: RedpollShardInOneZone
        expr: >-
          redis_cluster_node_info and on (job, instance) redis_cluster_my_slots > 0
          and on (job, shard_id) count by (job, shard_id) (redis_cluster_node_info) > 1
          and on (job, shard_id) count by (job, shard_id)
          (count by (job, shard_id, availability_zone) (redis_cluster_node_info)) == 1
          unless on (job) redis_cluster_node_info{availability_zone=""}
          unless on (job) up == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} and all its replicas are in zone {{ $labels.availability_zone }}"
      # The same for `autopilot-host`.
      - alert: RedpollShardOnOneHost
        expr: >-
          redis_cluster_node_info and on (job, instance) redis_cluster_my_slots > 0
          and on (job, shard_id) count by (job, shard_id) (redis_cluster_node_info) > 1
          and on (job, shard_id) count by (job, shard_id)
          (count by (job, shard_id, host) (redis_cluster_node_info)) == 1
          unless on (job) redis_cluster_node_info{host=""}
          unless on (job) up == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} and all its replicas are on the host {{ $labels.host }}"
      # The loss of such a zone or host would stop the cluster. The rules above cover one that has
      # all nodes, and a single shard always has its primary somewhere.
      - alert: RedpollZoneIsCritical
        expr: >-
          (2 * count by (job, availability_zone) (redis_cluster_node_info{availability_zone!=""})
          >= on (job) group_left count by (job) (redis_cluster_node_info)
          or count by (job, availability_zone) (redis_cluster_node_info{availability_zone!=""}
          and on (job, instance) redis_cluster_my_slots > 0)
          == on (job) group_left count by (job) (redis_cluster_my_slots > 0) > 1)
          unless count by (job, availability_zone) (redis_cluster_node_info)
          == on (job) group_left count by (job) (redis_cluster_node_info)
          unless on (job) up == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The zone {{ $labels.availability_zone }} has at least half of the nodes of {{ $labels.job }}, or all primaries"
      - alert: RedpollHostIsCritical
        expr: >-
          (2 * count by (job, host) (redis_cluster_node_info{host!=""})
          >= on (job) group_left count by (job) (redis_cluster_node_info)
          or count by (job, host) (redis_cluster_node_info{host!=""}
          and on (job, instance) redis_cluster_my_slots > 0)
          == on (job) group_left count by (job) (redis_cluster_my_slots > 0) > 1)
          unless count by (job, host) (redis_cluster_node_info)
          == on (job) group_left count by (job) (redis_cluster_node_info)
          unless on (job) up == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The host {{ $labels.host }} has at least half of the nodes of {{ $labels.job }}, or all primaries"
      - alert: RedpollGuaranteeInactive
        expr: >-
          redis_shard_guarantee{state!="kept"} == 1 unless on (job, instance)
          redis_shard_problem{problem=~"unassigned|priority-zero"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The guarantee of min-replicas-to-ack is {{ $labels.state }} on {{ $labels.instance }}; see INFO replication"
      # Only the primary reports these problems, so every node must be scraped.
      - alert: RedpollShardRefusesWrites
        expr: >-
          redis_shard_problem{problem=~"no-(election|write)-quorum|too-few-replicas|members-lost|replac(ing|ed)"}
          == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The shard of {{ $labels.instance }} refuses writes ({{ $labels.problem }}); see shard_remedy in INFO"
      - alert: RedpollAutopilotBlocked
        expr: redis_autopilot_state{state="blocked"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The autopilot of {{ $labels.instance }} needs an operator; see autopilot_reason in INFO"
      - alert: RedpollAutopilotUnfinished
        expr: redis_autopilot_state{state="ok"} == 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The cluster of {{ $labels.instance }} lacks its desired shape; see autopilot_reason in INFO"
      - alert: RedpollSaveFailed
        expr: redis_rdb_last_bgsave_status == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The last save of {{ $labels.instance }} has failed"
      - alert: RedpollAofFailed
        expr: redis_aof_last_write_status * redis_aof_last_bgrewrite_status == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot write or rewrite its AOF"

  - name: redpoll-capacity
    rules:
      - alert: RedpollMemoryNearLimit
        expr: >-
          redis_memory_used_bytes / (redis_memory_max_bytes > 0) > 0.9 and on (job, instance)
          redis_instance_info{maxmemory_policy="noeviction"}
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses over 90 % of maxmemory and evicts nothing"
      # A database that may evict any key is normally full.
      - alert: RedpollDatabaseNearLimit
        expr: >-
          redis_db_memory_used_bytes / on (job, instance, db)
          redis_db_memory_limit_bytes{policy!~"allkeys.*"} > 0.8
          and on (job, instance) redis_instance_info{role="master"}
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.db }} on {{ $labels.instance }} uses over 80 % of its limit, at which writes may get OOM"
      - alert: RedpollBacklogNearLimit
        expr: >-
          redis_db_kept_bytes / redis_db_kept_limit_bytes > 0.8
          and on (job, instance) redis_instance_info{role="master"}
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The jobs of {{ $labels.db }} on {{ $labels.instance }} use over 80 % of the memory at which producers get OOM"
      - alert: RedpollWholeDatabaseEvicts
        expr: >-
          increase(redis_db_evicted_while_whole_total[10m]) > 0
          and on (job, instance, db) redis_db_whole == 1
          and on (job) count by (job) (redis_cluster_my_slots > 0) > 1
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.db }} is whole, and evicts keys on {{ $labels.instance }}; run `redpoll cluster check`"
      - alert: RedpollHomeShardBusy
        expr: >-
          (redis_placement_command_rate >= 1000 and on (job, instance) redis_placement_home == 1
          and on (job, instance) redis_placement_whole_databases > 0)
          > on (job) group_left () 2 * avg by (job) (redis_placement_command_rate
          and on (job, instance) redis_placement_home == 0
          and on (job, instance) redis_cluster_my_slots > 0)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has the whole databases, and is over twice as busy as the other shards"
      - alert: RedpollHomeShardFull
        expr: >-
          sum by (job, instance) (redis_db_memory_used_bytes and on (job, instance, db) redis_db_whole == 1)
          / on (job, instance) (redis_memory_max_bytes > 0) > 0.5
          and on (job, instance) redis_placement_home == 1
          and on (job) count by (job) (redis_cluster_my_slots > 0) > 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The whole databases take over half of the memory of {{ $labels.instance }}"
      - alert: RedpollMemoryNearSystemLimit
        expr: >-
          redis_memory_used_rss_bytes / ((redis_cgroup_memory_limit_bytes > 0) or
          (redis_total_system_memory_bytes > 0)) > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses over 90 % of the memory of its container or machine"
      - alert: RedpollClientsNearLimit
        expr: redis_connected_clients / redis_config_maxclients > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has over 90 % of maxclients"
      - alert: RedpollConnectionsRejected
        expr: increase(redis_rejected_connections_total[5m]) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} rejects connections"
      - alert: RedpollWorkerSaturated
        expr: max by (job, instance) (rate(redis_worker_busy_seconds_total[5m])) > 0.9
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A worker of {{ $labels.instance }} is busy for over 90 % of the time"
      - alert: RedpollWorkerStalled
        expr: max by (job, instance) (redis_worker_tick_age_seconds) > 10
        labels: { severity: critical }
        annotations:
          summary: "A worker of {{ $labels.instance }} has served no client for over 10 seconds"
      - alert: RedpollRequestsSlow
        expr: histogram_quantile(0.99, rate(redis_request_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Over 1 % of the requests to {{ $labels.instance }} take more than 100 ms"
      # The miss ratio is twice that of an hour ago, and five points higher. With at most one read a
      # second, now or then, the rule is silent.
      - alert: RedpollMissRatioDoubled
        expr: >-
          sum by (job) (rate(redis_keyspace_misses_total[10m]))
          / (sum by (job) (rate(redis_keyspace_misses_total[10m]))
          + sum by (job) (rate(redis_keyspace_hits_total[10m])) > 1)
          > 2 * sum by (job) (rate(redis_keyspace_misses_total[10m] offset 1h))
          / (sum by (job) (rate(redis_keyspace_misses_total[10m] offset 1h))
          + sum by (job) (rate(redis_keyspace_hits_total[10m] offset 1h)) > 1)
          > 0.05 + sum by (job) (rate(redis_keyspace_misses_total[10m] offset 1h))
          / (sum by (job) (rate(redis_keyspace_misses_total[10m] offset 1h))
          + sum by (job) (rate(redis_keyspace_hits_total[10m] offset 1h)) > 1)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the reads of {{ $labels.job }} miss, twice the share of an hour ago; run `redpoll cluster key-groups`"
      - alert: RedpollCertificateExpiring
        expr: redis_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires within 14 days"
