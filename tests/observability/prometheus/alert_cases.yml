# Cases for `promtool test rules`.
rule_files:
  - ../../../packaging/monitoring/alerts.yml
evaluation_interval: 1m
tests:
  - name: a node that stays down alerts, and another program does not
    interval: 1m
    input_series:
      - series: up{job="ringmain-prod", instance="a"}
        values: 1 1 0 0 0
      - series: up{job="other", instance="b"}
        values: 0 0 0 0 0
    alert_rule_test:
      - alertname: RingmainNodeDown
        eval_time: 2m
      - alertname: RingmainNodeDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical, job: ringmain-prod, instance: a }
            exp_annotations:
              summary: a cannot be scraped
              description: Start the node, or check the route to its admin address.

  - name: the controller is lost only if no node knows one
    interval: 1m
    input_series:
      - series: ringmain_quorum_controller_id{job="ringmain", instance="a"}
        values: -1+0x6
      - series: ringmain_quorum_controller_id{job="ringmain", instance="b"}
        values: 0 0 0 0 -1 -1 -1
    alert_rule_test:
      - alertname: RingmainNoController
        eval_time: 3m
      - alertname: RingmainNoController
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: critical, job: ringmain }
            exp_annotations:
              summary: ringmain has no controller
              description: No leader can be elected. Start or reconnect a majority of the voters.

  - name: a blocked repair alerts, and blocked balancing does not
    interval: 1m
    input_series:
      - series: ringmain_rebalance_obstacles{job="ringmain", instance="a", goal="repair"}
        values: 0 1+0x16
      - series: ringmain_rebalance_obstacles{job="ringmain", instance="a", goal="balance"}
        values: 1+0x17
    alert_rule_test:
      - alertname: RingmainRepairBlocked
        eval_time: 15m
      - alertname: RingmainRepairBlocked
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: warning, job: ringmain, goal: repair }
            exp_annotations:
              summary: Automatic moves of ringmain cannot reach the goal repair
              description: "`ringmain cluster status` says what blocks them, and what to do."

  - name: a disk below a tenth alerts
    interval: 1m
    input_series:
      - series: ringmain_disk_free_bytes{job="ringmain", instance="a"}
        values: 50 50 5+0x6
      - series: ringmain_disk_size_bytes{job="ringmain", instance="a"}
        values: 100+0x8
    alert_rule_test:
      - alertname: RingmainDiskNearlyFull
        eval_time: 6m
      - alertname: RingmainDiskNearlyFull
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: warning, job: ringmain, instance: a }
            exp_annotations:
              summary: The disk of a has 5% free
              description: Enlarge the disk, delete a topic, or lower retention.ms or retention.bytes.

  - name: growing lag alerts, and high lag that stays or falls does not
    interval: 1m
    input_series:
      - series: ringmain_group_lag_records{job="ringmain", instance="a", group="growing", topic="t"}
        values: 0+1000x20
      - series: ringmain_group_lag_records{job="ringmain", instance="a", group="steady", topic="t"}
        values: 50000+0x20
      - series: ringmain_group_lag_records{job="ringmain", instance="a", group="falling", topic="t"}
        values: 50000-1000x20
    alert_rule_test:
      - alertname: RingmainLagGrowing
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, job: ringmain, group: growing, topic: t }
            exp_annotations:
              summary: Group growing falls behind in t
              description: Check with `ringmain group describe` that its consumers run, and add some if they are busy.

  - name: records at the delivery limit alert, and earlier ones do not
    interval: 1m
    input_series:
      - series: ringmain_share_group_exhausted_records_total{job="ringmain", instance="a", group="failing"}
        values: 0+1x20
      - series: ringmain_share_group_exhausted_records_total{job="ringmain", instance="a", group="repaired"}
        values: 7+0x20
    alert_rule_test:
      - alertname: RingmainDeliveryLimitReached
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, job: ringmain, group: failing }
            exp_annotations:
              summary: Share group failing has given up records at its delivery limit
              description: Check why its members release records or let locks expire, and its dead-letter topic if it has one.

  - name: dead letters that keep waiting alert, and retries during a failover do not
    interval: 1m
    input_series:
      - series: ringmain_share_group_dead_letter_retries_total{job="ringmain", instance="a", group="waiting"}
        values: 0+120x10
      - series: ringmain_share_group_dead_letter_retries_total{job="ringmain", instance="a", group="failover"}
        values: 0+0x8 6 6
    alert_rule_test:
      - alertname: RingmainDeadLettersWaiting
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: ringmain, group: waiting }
            exp_annotations:
              summary: Share group waiting cannot write its dead letters
              description: Its deliveries stop until it can. The log of the partition's leader names the cause and the remedy.

  - name: a core without idle time alerts
    interval: 1m
    input_series:
      - series: ringmain_polling_seconds_total{job="ringmain", instance="a", shard="0", core="2"}
        values: 0+1x20
      - series: ringmain_parked_seconds_total{job="ringmain", instance="a", shard="0", core="2"}
        values: 0+1x20
      - series: ringmain_polling_seconds_total{job="ringmain", instance="a", shard="1", core="3"}
        values: 0+30x20
      - series: ringmain_parked_seconds_total{job="ringmain", instance="a", shard="1", core="3"}
        values: 0+0x20
    alert_rule_test:
      - alertname: RingmainCoreSaturated
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, job: ringmain, instance: a, shard: "0", core: "2" }
            exp_annotations:
              summary: Core 2 of a has almost no idle time
              description: The console's Cores page shows its hottest partitions. Add partitions or cores, or batch more.

  - name: an outage of the object store alerts, and one failed request does not
    interval: 1m
    input_series:
      - series: ringmain_tier_upload_lag_seconds{job="ringmain", instance="a"}
        values: 0+60x20
      - series: ringmain_tier_request_errors_total{job="ringmain", instance="a", operation="put"}
        values: 0+12x20
      - series: ringmain_tier_request_errors_total{job="ringmain", instance="b", operation="get"}
        values: 0 0 0 0 0 1+0x15
    alert_rule_test:
      - alertname: RingmainObjectStoreErrors
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: ringmain, instance: a }
            exp_annotations:
              summary: Requests of a to the object store keep failing
              description: The node's log names the cause. `ringmain tier verify` finds missing and damaged objects.
      - alertname: RingmainUploadLag
        eval_time: 15m
      - alertname: RingmainUploadLag
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: warning, job: ringmain, instance: a }
            exp_annotations:
              summary: A partition on a has uploaded nothing for 16m 0s
              description: Its disk fills meanwhile. `ringmain tier status` and the node's log name the cause.

  - name: an object store whose requests take minutes to fail alerts
    interval: 1m
    input_series:
      - series: ringmain_tier_failing{job="ringmain", instance="a"}
        values: 1 1 0 1 1 0 1 1 0 1 1
      - series: ringmain_tier_failing{job="ringmain", instance="b"}
        values: 0 0 0 0 0 1 1 0 0 0 0
    alert_rule_test:
      - alertname: RingmainObjectStoreErrors
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: ringmain, instance: a }
            exp_annotations:
              summary: Requests of a to the object store keep failing
              description: The node's log names the cause. `ringmain tier verify` finds missing and damaged objects.

  - name: a link that stalls again and again alerts, and a restart of its source does not
    interval: 1m
    input_series:
      - series: ringmain_link_problems{job="ringmain", instance="a", link="throttled"}
        values: 1 1 0 1 1 0 1 1 0 1 1
      - series: ringmain_link_stopped_partitions{job="ringmain", instance="a", link="throttled"}
        values: 0+0x10
      - series: ringmain_link_problems{job="ringmain", instance="a", link="restarted"}
        values: 0 0 0 0 0 1 1 0 0 0 0
      - series: ringmain_link_stopped_partitions{job="ringmain", instance="a", link="restarted"}
        values: 0+0x10
    alert_rule_test:
      - alertname: RingmainLinkHalted
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: ringmain, link: throttled }
            exp_annotations:
              summary: Link throttled of ringmain does not copy everything
              description: "`ringmain link status` has the cause."

  - name: another schema registry alerts, and a short election does not
    interval: 1m
    input_series:
      - series: ringmain_schema_registry_problem{job="ringmain", instance="a"}
        values: 0+0x10
      - series: ringmain_schema_registry_other_writer{job="ringmain", instance="a"}
        values: 1+0x10
      - series: ringmain_schema_registry_problem{job="ringmain", instance="b"}
        values: 0 0 0 0 0 0 0 0 0 1 1
      - series: ringmain_schema_registry_other_writer{job="ringmain", instance="b"}
        values: 0+0x10
    alert_rule_test:
      - alertname: RingmainSchemaRegistryProblem
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: ringmain, instance: a }
            exp_annotations:
              summary: The schema registry of a cannot use _schemas, or another registry writes there
              description: "`ringmain cluster status` has the cause."
