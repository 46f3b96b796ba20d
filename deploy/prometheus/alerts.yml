# Alerting rules for Prometheus: list this file in rule_files. docs/operating/monitoring.md says what to do about each alert.
# To test a change: promtool test rules alerts.test.yaml
groups:
  - name: mortarmq
    rules:
      # A target that is down counts as a broker if its job name says so, or if it has served MortarMQ metrics in the last week.
      - alert: MortarMQUnhealthy
        expr: >-
          mortarmq_healthy != 1
          or up{job=~"(?i).*mortar(mq|d).*"} == 0
          or (up == 0 and last_over_time(mortarmq_healthy[7d]))
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} is down or not serving; check its /healthz'
      - alert: MortarMQQuorum
        expr: mortarmq_quorum_state > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} {{ if eq $value 1.0 }}reports a follower that is down or lagging{{ else }}is read-only{{ end }}'
      - alert: MortarMQLinkDown
        expr: mortarmq_cluster_link_up == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} reports that link {{ $labels.link }} is down; stopping the third node would halt writes'
      - alert: MortarMQDamagedFiles
        expr: mortarmq_quarantined > 0 or increase(mortarmq_scrub_damaged_total[1d]) > 0
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} has corrupt files; find them in its log and check the disk'
      - alert: MortarMQDiskFull
        expr: mortarmq_disk_full > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} reports a full disk{{ with $labels.peer }} on node {{ . }}{{ end }}'
      # mortarmq_group_lag does not suit this alert: it also counts acknowledged messages that follow a delayed one.
      - alert: MortarMQLag
        expr: min_over_time(mortarmq_group_due[10m]) > 10000 and deriv(mortarmq_group_due[10m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'group {{ $labels.group }} is falling behind on topic {{ $labels.topic }}'
      - alert: MortarMQRetentionHeld
        expr: mortarmq_group_retention_held_bytes > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: 'group {{ $labels.group }} blocks retention on topic {{ $labels.topic }}; consume its backlog or delete the group'
      - alert: MortarMQDeadLetters
        expr: increase(mortarmq_topic_messages_dlq_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: 'messages of topic {{ $labels.topic }} were dead-lettered; see mortarmq dlq list'
      - alert: MortarMQRefusedPublishes
        expr: rate(mortarmq_shard_refused_total[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} is refusing publishes'
