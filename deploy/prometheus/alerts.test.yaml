# Run with: promtool test rules alerts.test.yaml
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: brokers are recognized under any job name, and other targets are not
    interval: 1m
    input_series:
      - {series: 'mortarmq_healthy{instance="mq0:7190", job="pods"}', values: '1 1 stale'}
      - {series: 'up{instance="mq0:7190", job="pods"}', values: '1 1 0x30'}
      - {series: 'mortarmq_healthy{instance="mq1:7190", job="pods"}', values: '1 0x30'}
      - {series: 'mortarmq_healthy{instance="mq2:7190", job="pods"}', values: '1x30'}
      - {series: 'up{instance="mq2:7190", job="pods"}', values: '1x30'}
      - {series: 'up{instance="mq3:7190", job="prod/mortarmq"}', values: '0x30'}
      - {series: 'up{instance="web:80", job="pods"}', values: '0x30'}
    alert_rule_test:
      - {alertname: MortarMQUnhealthy, eval_time: 0m, exp_alerts: []}
      - alertname: MortarMQUnhealthy
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: critical, instance: "mq0:7190", job: "pods"}
            exp_annotations: {summary: 'mq0:7190 is down or not serving; check its /healthz'}
          - exp_labels: {severity: critical, instance: "mq1:7190", job: "pods"}
            exp_annotations: {summary: 'mq1:7190 is down or not serving; check its /healthz'}
          - exp_labels: {severity: critical, instance: "mq3:7190", job: "prod/mortarmq"}
            exp_annotations: {summary: 'mq3:7190 is down or not serving; check its /healthz'}

  - name: the summary names the quorum state
    interval: 1m
    input_series:
      - {series: 'mortarmq_quorum_state{instance="mq0:7190"}', values: '0x10'}
      - {series: 'mortarmq_quorum_state{instance="mq1:7190"}', values: '1x10'}
      - {series: 'mortarmq_quorum_state{instance="mq2:7190"}', values: '2x10'}
    alert_rule_test:
      - {alertname: MortarMQQuorum, eval_time: 4m, exp_alerts: []}
      - alertname: MortarMQQuorum
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, instance: "mq1:7190"}
            exp_annotations: {summary: 'mq1:7190 reports a follower that is down or lagging'}
          - exp_labels: {severity: warning, instance: "mq2:7190"}
            exp_annotations: {summary: 'mq2:7190 is read-only'}

  - name: a cut link alerts, a restart does not
    interval: 1m
    input_series:
      - {series: 'mortarmq_cluster_link_up{instance="mq0:7190", link="0-1"}', values: '1 1 0 0 1'}
      - {series: 'mortarmq_cluster_link_up{instance="mq0:7190", link="1-2"}', values: '0x5'}
    alert_rule_test:
      - {alertname: MortarMQLinkDown, eval_time: 1m, exp_alerts: []}
      - alertname: MortarMQLinkDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, instance: "mq0:7190", link: "1-2"}
            exp_annotations: {summary: 'mq0:7190 reports that link 1-2 is down; stopping the third node would halt writes'}

  - name: quarantine and scrubbing both report corruption
    interval: 1m
    input_series:
      - {series: 'mortarmq_quarantined{instance="mq0:7190"}', values: '0 0 1 1'}
      - {series: 'mortarmq_scrub_damaged_total{instance="mq1:7190"}', values: '0 0 1 1'}
    alert_rule_test:
      - {alertname: MortarMQDamagedFiles, eval_time: 1m, exp_alerts: []}
      - alertname: MortarMQDamagedFiles
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, instance: "mq0:7190"}
            exp_annotations: {summary: 'mq0:7190 has corrupt files; find them in its log and check the disk'}
          - exp_labels: {severity: critical, instance: "mq1:7190"}
            exp_annotations: {summary: 'mq1:7190 has corrupt files; find them in its log and check the disk'}

  - name: the full node is named apart from the reporting one
    interval: 1m
    input_series:
      - {series: 'mortarmq_disk_full{instance="mq0:7190", peer="1"}', values: '0x5'}
      - {series: 'mortarmq_disk_full{instance="mq0:7190", peer="2"}', values: '1x5'}
      - {series: 'mortarmq_disk_full{instance="mq9:7190"}', values: '1x5'}
    alert_rule_test:
      - {alertname: MortarMQDiskFull, eval_time: 0m, exp_alerts: []}
      - alertname: MortarMQDiskFull
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, instance: "mq0:7190", peer: "2"}
            exp_annotations: {summary: 'mq0:7190 reports a full disk on node 2'}
          - exp_labels: {severity: critical, instance: "mq9:7190"}
            exp_annotations: {summary: 'mq9:7190 reports a full disk'}

  - name: only a growing backlog of due messages is lag
    interval: 1m
    input_series:
      - {series: 'mortarmq_group_lag{topic="t", group="one-delayed"}', values: '20001+100x30'}
      - {series: 'mortarmq_group_due{topic="t", group="one-delayed"}', values: '0x30'}
      - {series: 'mortarmq_group_due{topic="t", group="recovering"}', values: '90000-100x30'}
      - {series: 'mortarmq_group_due{topic="t", group="slow"}', values: '20000+100x30'}
    alert_rule_test:
      - {alertname: MortarMQLag, eval_time: 5m, exp_alerts: []}
      - alertname: MortarMQLag
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, topic: "t", group: "slow"}
            exp_annotations: {summary: 'group slow is falling behind on topic t'}

  - name: lost messages alert at once, and transaction ranges after a while
    interval: 1m
    input_series:
      - {series: 'mortarmq_partitions_with_lost_messages{instance="mq0:7190"}', values: '0 1'}
      - {series: 'mortarmq_kafka_transaction_ranges{instance="mq0:7190"}', values: '75x5 76x10'}
      - {series: 'mortarmq_kafka_transaction_ranges_max{instance="mq0:7190"}', values: '100x20'}
    alert_rule_test:
      - {alertname: MortarMQMessagesLost, eval_time: 0m, exp_alerts: []}
      - alertname: MortarMQMessagesLost
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, instance: "mq0:7190"}
            exp_annotations: {summary: 'mq0:7190 has lost messages; see event=storage.messages_lost in its log'}
      - {alertname: MortarMQTransactionRanges, eval_time: 10m, exp_alerts: []}
      - alertname: MortarMQTransactionRanges
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, instance: "mq0:7190"}
            exp_annotations: {summary: 'mq0:7190 will soon refuse Kafka transactions; check its /healthz'}

  - name: stalled compaction is named
    interval: 1m
    input_series:
      - {series: 'mortarmq_topic_compaction_stalled_partitions{topic="t"}', values: '1x20'}
    alert_rule_test:
      - {alertname: MortarMQCompactionStalled, eval_time: 10m, exp_alerts: []}
      - alertname: MortarMQCompactionStalled
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, topic: "t"}
            exp_annotations: {summary: 'compaction of topic t is stalled; mortarmq topics describe has the reason'}

  - name: a forgotten group is named
    interval: 1m
    input_series:
      - {series: 'mortarmq_group_retention_held_bytes{topic="t", group="busy"}', values: '4096x40 0x30'}
      - {series: 'mortarmq_group_retention_held_bytes{topic="t", group="old"}', values: '4096x70'}
    alert_rule_test:
      - {alertname: MortarMQRetentionHeld, eval_time: 30m, exp_alerts: []}
      - alertname: MortarMQRetentionHeld
        eval_time: 61m
        exp_alerts:
          - exp_labels: {severity: warning, topic: "t", group: "old"}
            exp_annotations: {summary: 'group old blocks retention on topic t; consume its backlog or delete the group'}

  - name: only new dead letters alert
    interval: 1m
    input_series:
      - {series: 'mortarmq_topic_messages_dlq_total{topic="t"}', values: '5 5 6 6'}
    alert_rule_test:
      - {alertname: MortarMQDeadLetters, eval_time: 1m, exp_alerts: []}
      - alertname: MortarMQDeadLetters
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, topic: "t"}
            exp_annotations: {summary: 'messages of topic t were dead-lettered; see mortarmq dlq list'}

  - name: only continued refusals alert
    interval: 1m
    input_series:
      - {series: 'mortarmq_shard_refused_total{instance="mq0:7190"}', values: '0+5x10'}
      - {series: 'mortarmq_shard_refused_total{instance="mq1:7190"}', values: '0 5x10'}
    alert_rule_test:
      - {alertname: MortarMQRefusedPublishes, eval_time: 4m, exp_alerts: []}
      - alertname: MortarMQRefusedPublishes
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, instance: "mq0:7190"}
            exp_annotations: {summary: 'mq0:7190 is refusing publishes'}

  - name: only a lasting fence alerts
    interval: 1m
    input_series:
      - {series: 'mortarmq_writes_fenced{instance="forgotten:7190"}', values: '0 1x10'}
      - {series: 'mortarmq_writes_fenced{instance="moved:7190"}', values: '0 1 1 stale'}
    alert_rule_test:
      - {alertname: MortarMQWritesFenced, eval_time: 2m, exp_alerts: []}
      - alertname: MortarMQWritesFenced
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, instance: "forgotten:7190"}
            exp_annotations: {summary: 'forgotten:7190 refuses writes after a final backup; finish the move or run mortarmq backup unfence'}

  - name: a controller that is down is not taken for a broker, and a standby replaces it
    interval: 1m
    input_series:
      - {series: 'up{instance="c0:7191", job="mortarmq/mortarctl"}', values: '0x20'}
      - {series: 'up{instance="c1:7191", job="pods"}', values: '1 0x20'}
      - {series: 'mortarctl_elected{instance="c1:7191", job="pods"}', values: '1 stale'}
      - {series: 'mortarctl_elected{instance="c2:7191", job="pods"}', values: '0 1x20'}
    alert_rule_test:
      - {alertname: MortarMQUnhealthy, eval_time: 20m, exp_alerts: []}
      - {alertname: MortarMQNoController, eval_time: 20m, exp_alerts: []}
      - alertname: MortarMQControllerDown
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, instance: "c0:7191", job: "mortarmq/mortarctl"}
            exp_annotations: {summary: 'controller c0:7191 is down'}
          - exp_labels: {severity: warning, instance: "c1:7191", job: "pods"}
            exp_annotations: {summary: 'controller c1:7191 is down'}

  - name: the last controller vanishes
    interval: 1m
    input_series:
      - {series: 'mortarctl_elected{instance="c0:7191", job="pods"}', values: '1 1 stale'}
    alert_rule_test:
      - {alertname: MortarMQNoController, eval_time: 1m, exp_alerts: []}
      - alertname: MortarMQNoController
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: "pods"}
            exp_annotations: {summary: 'no controller of job pods is elected; changes to spread topics wait'}

  - name: a lost or flapping etcd alerts, and one failure does not
    interval: 1m
    input_series:
      - {series: 'mortarctl_etcd_up{instance="lost"}', values: '1 0x10'}
      - {series: 'mortarctl_etcd_failures_total{instance="flapping"}', values: '0+5x10'}
      - {series: 'mortarctl_etcd_up{instance="once"}', values: '1 0 1x10'}
      - {series: 'mortarctl_etcd_failures_total{instance="once"}', values: '0 1x10'}
    alert_rule_test:
      - alertname: MortarMQControllerEtcd
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, instance: "lost"}
            exp_annotations: {summary: 'controller lost cannot use etcd; see event=control.etcd_failed in its log'}
          - exp_labels: {severity: warning, instance: "flapping"}
            exp_annotations: {summary: 'controller flapping cannot use etcd; see event=control.etcd_failed in its log'}

  - name: a placement waits for a replica group
    interval: 1m
    input_series:
      - {series: 'mortarctl_placement_oldest_seconds', values: '0+60x10'}
      - {series: 'mortarctl_replica_group_up{replica_group="g1"}', values: '1 0 1x10'}
      - {series: 'mortarctl_replica_group_up{replica_group="g2"}', values: '0x10'}
      - {series: 'mortarctl_replica_group_refusing{replica_group="g1"}', values: '0 0 1x10'}
    alert_rule_test:
      - {alertname: MortarMQPlacementStuck, eval_time: 4m, exp_alerts: []}
      - alertname: MortarMQPlacementStuck
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: 'a change to a spread topic has waited for over 5 minutes; see mortarctl status and mortarctl topics list'}
      - alertname: MortarMQReplicaGroupDown
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, replica_group: "g2"}
            exp_annotations: {summary: 'the controller cannot use replica group g2; see mortarctl status'}
      - alertname: MortarMQRouteRefused
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, replica_group: "g1"}
            exp_annotations: {summary: 'replica group g1 refuses a route; see mortarctl status'}
