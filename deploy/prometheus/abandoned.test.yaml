# These cases span a day, which takes too long at the interval of alerts.test.yaml.
rule_files: [alerts.yml]
evaluation_interval: 1h
tests:
  # The leader changes after 20 hours, and counts idle time from zero.
  - name: a group is abandoned after a day without a consumer, whichever node leads
    interval: 1h
    input_series:
      - {series: 'mortarmq_group_membership_changes_total{instance="a", topic="t", group="left"}', values: '2x20'}
      - {series: 'mortarmq_group_membership_changes_total{instance="b", topic="t", group="left"}', values: '_x20 2x5'}
      - {series: 'mortarmq_group_idle_seconds{instance="b", topic="t", group="left"}', values: '_x20 0+3600x5'}
      - {series: 'mortarmq_group_membership_changes_total{topic="t", group="crashing"}', values: '0+2x25'}
      - {series: 'mortarmq_group_membership_changes_total{topic="t", group="hung"}', values: '1x25'}
      - {series: 'mortarmq_group_members{topic="t", group="hung"}', values: '1x25'}
      - {series: 'mortarmq_group_idle_seconds{topic="t", group="older-than-prometheus"}', values: '90000+3600x25'}
      - {series: 'mortarmq_kafka_group_lag{topic="t", group="kafka"}', values: '1x25'}
      - {series: 'mortarmq_kafka_group_idle_seconds{group="kafka"}', values: '0+3600x25'}
    promql_expr_test:
      - expr: group by (group) (mortarmq:abandoned_group)
        eval_time: 23h
        exp_samples: [{labels: '{group="older-than-prometheus"}', value: 1}]
      - expr: group by (group) (mortarmq:abandoned_group)
        eval_time: 25h
        exp_samples:
          - {labels: '{group="older-than-prometheus"}', value: 1}
          - {labels: '{group="left"}', value: 1}
          - {labels: '{group="kafka"}', value: 1}
