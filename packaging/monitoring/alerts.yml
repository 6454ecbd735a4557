# Prometheus alert rules for Ringmain. Scrape each cluster in a job of its own, whose name begins with "ringmain".
groups:
  - name: ringmain-availability
    rules:
      - alert: RingmainNodeDown
        expr: up{job=~"ringmain.*"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          description: Start the node, or check the route to its admin address.
      - alert: RingmainNodeFenced
        expr: max by (job) (ringmain_fenced_brokers) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has fenced nodes: {{ $value }}"
          description: "`ringmain cluster status` names them. Start them, or replace them with `ringmain cluster replace`."
      - alert: RingmainNoController
        expr: max by (job) (ringmain_quorum_controller_id) < 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has no controller"
          description: No leader can be elected. Start or reconnect a majority of the voters.
      - alert: RingmainTwoVoters
        expr: max by (job) (ringmain_quorum_voters) == 2
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has two voters, and cannot lose either"
          description: "Add a third with `ringmain cluster add-voter`."
      - alert: RingmainLeaderlessPartitions
        expr: max by (job) (ringmain_leaderless_partitions) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has partitions without a leader: {{ $value }}"
          description: "`ringmain cluster status` says which nodes each one waits for."
      - alert: RingmainUnderMinIsr
        expr: sum by (job) (ringmain_under_min_isr_partitions) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has partitions in which acks=all fails: {{ $value }}"
          description: Start the nodes that are down, or free their disks.
      - alert: RingmainUnderReplicated
        expr: sum by (job) (ringmain_under_replicated_partitions) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has under-replicated partitions: {{ $value }}"
          description: "Stop no further node. `ringmain cluster status` lists the replicas that are not in sync."
      - alert: RingmainRepairBlocked
        expr: max by (job, goal) (ringmain_rebalance_obstacles{goal=~"repair|disk_space"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Automatic moves of {{ $labels.job }} cannot reach the goal {{ $labels.goal }}"
          description: "`ringmain cluster status` says what blocks them, and what to do."
      - alert: RingmainRepairHeld
        expr: max by (job) (ringmain_rebalance_held) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has a dead node or a nearly full disk, but automatic moves wait"
          description: "They are paused, or many nodes are down. `ringmain cluster status` says which."

  - name: ringmain-storage
    rules:
      - alert: RingmainOfflinePartitions
        expr: sum by (job, instance) (ringmain_offline_partitions) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has partitions that it cannot serve: {{ $value }}"
          description: The node's console and /v1/status give the file and what to do.
      - alert: RingmainMissingSegments
        expr: sum by (job, instance) (ringmain_missing_offsets) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} lacks records, because segment files are missing: {{ $value }}"
          description: The node's console and /v1/status give the offsets and what to do.
      - alert: RingmainDamagedReplicas
        expr: sum by (job, instance) (ringmain_damaged_replicas) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has damaged replicas that are not rebuilt yet: {{ $value }}"
          description: Check its disk. Its log shows each step of the repair.
      - alert: RingmainDiskNearlyFull
        expr: ringmain_disk_free_bytes / ringmain_disk_size_bytes < 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} has {{ $value | humanizePercentage }} free"
          description: Enlarge the disk, delete a topic, or lower retention.ms or retention.bytes.
      - alert: RingmainDiskFull
        expr: max by (job, instance) (ringmain_disk_full) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} is full"
          description: The node takes no records. Free space; it then returns by itself.

  - name: ringmain-service
    rules:
      - alert: RingmainCoreSaturated
        expr: rate(ringmain_polling_seconds_total[5m]) + rate(ringmain_parked_seconds_total[5m]) < 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Core {{ $labels.core }} of {{ $labels.instance }} has almost no idle time"
          description: The console's Cores page shows its hottest partitions. Add partitions or cores, or batch more.
      - alert: RingmainCoreStalled
        expr: increase(ringmain_stalls_total[15m]) > 2
        labels:
          severity: warning
        annotations:
          summary: "Core {{ $labels.core }} of {{ $labels.instance }} stalls repeatedly"
          description: "The log names the task. Run `ringmain tune check` on the host."
      - alert: RingmainSlowProduce
        expr: >-
          histogram_quantile(0.99,
          sum by (job, instance, le) (rate(ringmain_request_duration_seconds_bucket{api="Produce"}[5m]))) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The slowest 1 % of produce requests on {{ $labels.instance }} take over {{ $value | humanizeDuration }}"
          description: The dashboard's latency by stage shows whether they wait for the core, the disk or a follower.
      - alert: RingmainRecordsRefused
        expr: >-
          sum by (job, code)
          (rate(ringmain_response_errors_total{api="Produce", code!="NOT_LEADER_OR_FOLLOWER"}[5m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} keeps refusing records with {{ $labels.code }}"
          description: The log's request_refused lines name the client and the topic.
      - alert: RingmainOldTransaction
        expr: max by (job, instance) (ringmain_oldest_transaction_seconds) > 600
        labels:
          severity: warning
        annotations:
          summary: "A transaction on {{ $labels.instance }} has been open for {{ $value | humanizeDuration }}"
          description: "It holds back read_committed consumers. Find it with `ringmain txn list --state Ongoing`."
      - alert: RingmainLagGrowing
        expr: >-
          max by (job, group, topic) (ringmain_group_lag_records) > 1000
          and max by (job, group, topic) (deriv(ringmain_group_lag_records[5m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Group {{ $labels.group }} falls behind in {{ $labels.topic }}"
          description: "Check with `ringmain group describe` that its consumers run, and add some if they are busy."
      - alert: RingmainDeliveryLimitReached
        expr: sum by (job, group) (increase(ringmain_share_group_exhausted_records_total[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "Share group {{ $labels.group }} has given up records at its delivery limit"
          description: "Check why its members release records or let locks expire, and its dead-letter topic if it has one."
      - alert: RingmainDeadLettersWaiting
        expr: sum by (job, group) (rate(ringmain_share_group_dead_letter_retries_total[2m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Share group {{ $labels.group }} cannot write its dead letters"
          description: "Its deliveries stop until it can. The log of the partition's leader names the cause and the remedy."
      - alert: RingmainUploadLag
        expr: ringmain_tier_upload_lag_seconds > 900
        labels:
          severity: warning
        annotations:
          summary: "A partition on {{ $labels.instance }} has uploaded nothing for {{ $value | humanizeDuration }}"
          description: "Its disk fills meanwhile. `ringmain tier status` and the node's log name the cause."
      - alert: RingmainObjectStoreErrors
        expr: >-
          sum by (job, instance) (rate(ringmain_tier_request_errors_total[2m])) > 0
          or max by (job, instance) (max_over_time(ringmain_tier_failing[2m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Requests of {{ $labels.instance }} to the object store keep failing"
          description: "The node's log names the cause. `ringmain tier verify` finds missing and damaged objects."
      - alert: RingmainLinkHalted
        # A link that the source throttles copies a little now and then, which must not restart the wait.
        expr: sum by (job, link) (ringmain_link_stopped_partitions + max_over_time(ringmain_link_problems[2m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Link {{ $labels.link }} of {{ $labels.job }} does not copy everything"
          description: "`ringmain link status` has the cause."
      - alert: RingmainLinkSourceWritten
        expr: sum by (job, link) (ringmain_link_source_written_partitions) > 0
        labels:
          severity: warning
        annotations:
          summary: "The source of link {{ $labels.link }} has records that {{ $value }} promoted partitions lack"
          description: "A producer may still write there. `ringmain link status` names the topics."
      - alert: RingmainSchemaRegistryProblem
        expr: ringmain_schema_registry_problem + ringmain_schema_registry_other_writer > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The schema registry of {{ $labels.instance }} cannot use _schemas, or another registry writes there"
          description: "`ringmain cluster status` has the cause."
      - alert: RingmainMetricsOmitted
        expr: ringmain_metrics_omitted > 0
        for: 30m
        labels:
          severity: info
        annotations:
          summary: "{{ $labels.instance }} leaves {{ $value }} {{ $labels.kind }} out of its metrics"
          description: "Raise ringmain.metrics.max.{{ $labels.kind }}."
