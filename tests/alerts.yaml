# Tests of charts/hcube/files/alerts.yaml, for `promtool test rules`.
rule_files: [../charts/hcube/files/alerts.yaml]
evaluation_interval: 1m

tests:
  - name: without metrics, no alert fires
    interval: 1m
    promql_expr_test:
      - {expr: ALERTS, eval_time: 2h}

  - name: servers without Kubernetes have no alerts of the operator
    interval: 1m
    input_series:
      - {series: 'hcube_members{state="up", instance="server1:8000"}', values: 3x60 2x60}
      - {series: 'hcube_members{state="down", instance="server1:8000"}', values: 0x60 1x60}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 1h}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2h
        exp_samples: [{labels: '{alertname="HypercubePeerDown"}', value: 1}]

  - name: dead peers are noticed without labels too, and other targets are ignored
    interval: 1m
    input_series:
      - {series: 'up{job="hcube", instance="a"}', values: 1x10 0x50}
      - {series: 'up{job="hcube", instance="b"}', values: 1x30 0x30}
      - {series: 'up{job="web", instance="c"}', values: 0x30 1x30}
      - {series: 'hcube_groups{job="hcube", instance="a"}', values: 9x10 stale}
      - {series: 'hcube_groups{job="hcube", instance="b"}', values: 9x30 stale}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 25m}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples: [{labels: '{alertname="HypercubeDown"}', value: 1}]

  - name: the findings that no test with real peers causes have alerts too
    interval: 1m
    input_series:
      - {series: 'hcube_health_reports{instance="a", peer="00"}', values: 2x1500}
      - {series: 'hcube_health_findings{instance="a", cause="peer-silent", peer="01"}', values: 1x1500}
      - {series: 'hcube_health_findings{instance="a", cause="damage", peer="01"}', values: 1x1500}
      - {series: 'hcube_health_findings{instance="a", cause="scrub-overdue", peer="01"}', values: 1x1500}
      - {series: 'hcube_health_findings{instance="a", cause="log-behind", peer="01"}', values: 1x1500}
      - {series: 'hcube_health_findings{instance="a", cause="replicas-differ", peer="01"}', values: 1x1500}
      - {series: 'hcube_health_findings{instance="a", cause="data-lost"}', values: 1x1500}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 25h
        exp_samples:
          - {labels: '{alertname="HypercubePeerSilent"}', value: 1}
          - {labels: '{alertname="HypercubeRepairBehind"}', value: 1}
          - {labels: '{alertname="HypercubeScrubOverdue"}', value: 1}
          - {labels: '{alertname="HypercubeLogBehind"}', value: 1}
          - {labels: '{alertname="HypercubeReplicasDiffer"}', value: 1}
          - {labels: '{alertname="HypercubeDataLost"}', value: 1}

  - name: damage is reported for an hour, also if it was found at the start
    interval: 1m
    input_series:
      - {series: 'hcube_damage_found_total{pod="a"}', values: 1x90 2x30}
    promql_expr_test:
      - {expr: 'absent(ALERTS{alertname="HypercubeDamageFound"})', eval_time: 10m}
      - {expr: ALERTS, eval_time: 70m}
      - {expr: 'absent(ALERTS{alertname="HypercubeDamageFound"})', eval_time: 100m}

  - name: the operator loses its leader, and later disappears
    interval: 1m
    input_series:
      - {series: 'hcube_operator_leading{pod="hcube-operator-a"}', values: 1x60 0x60 0x60 _x60}
      - {series: 'hcube_operator_leading{pod="hcube-operator-b"}', values: 0x60 0x60 1x60 _x60}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 50m}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 110m
        exp_samples: [{labels: '{alertname="HcubeOperatorAbsent"}', value: 1}]
      - {expr: ALERTS, eval_time: 170m}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 230m
        exp_samples: [{labels: '{alertname="HcubeOperatorAbsent"}', value: 1}]

  - name: a group of Kafka clients that commits nothing stands still
    interval: 1m
    input_series:
      - {series: 'hcube_kafka_group_lag_seconds{topic="t", group="stopped"}', values: 0+60x60}
      - {series: 'hcube_kafka_group_position{topic="t", group="stopped"}', values: 7x60}
      - {series: 'hcube_kafka_group_lag_seconds{topic="t", group="slow"}', values: 0+60x60}
      - {series: 'hcube_kafka_group_position{topic="t", group="slow"}', values: 7+1x60}
    promql_expr_test:
      - expr: count by (alertname, group) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples: [{labels: '{alertname="HypercubeKafkaGroupStandsStill", group="stopped"}', value: 1}]

  - name: a token is reported from two weeks before its end until its old secret is retired
    interval: 1m
    input_series:
      - {series: 'hcube_token_expiry_time_seconds{namespace="shop", hypercube="demo", pod="demo-0", token="ci"}', values: 1210800x59 7776000x20}
      - {series: 'hcube_token_expiry_time_seconds{namespace="shop", hypercube="demo", pod="demo-0", token="new"}', values: 7776000x80}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HypercubeTokenExpires"}', eval_time: 15m}
      - expr: count by (token) (ALERTS{alertname="HypercubeTokenExpires", alertstate="firing"})
        eval_time: 40m
        exp_samples: [{labels: '{token="ci"}', value: 1}]
      - {expr: 'ALERTS{alertname="HypercubeTokenExpires"}', eval_time: 70m}

  - name: a compaction that stays due for more than an hour is reported until it is done
    interval: 1m
    input_series:
      - {series: 'hcube_compaction_behind_seconds{namespace="shop", hypercube="demo", pod="demo-0"}', values: 0+60x90 0x30}
      - {series: 'hcube_compaction_behind_seconds{namespace="shop", hypercube="demo", pod="demo-1"}', values: 0+60x65 0+60x55}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 65m}
      - expr: count by (alertname, pod) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="HypercubeCompactionBehind", pod="demo-0"}', value: 1}]
      - {expr: ALERTS, eval_time: 100m}

  - name: a transaction that is open for more than five minutes is reported until it ends, also across a change of leader
    interval: 1m
    input_series:
      - {series: 'hcube_transaction_oldest_open_seconds{namespace="shop", hypercube="demo", pod="demo-0", topic="orders", transactional_id="stuck"}', values: 30+60x5 stale}
      - {series: 'hcube_transaction_oldest_open_seconds{namespace="shop", hypercube="demo", pod="demo-1", topic="orders", transactional_id="stuck"}', values: _x6 390+60x8 stale}
      - {series: 'hcube_transaction_oldest_open_seconds{namespace="shop", hypercube="demo", pod="demo-1", topic="stock", transactional_id="slow"}', values: 30+60x4 30+60x4 30+60x4 stale}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 5m}
      - expr: count by (alertname, topic, transactional_id) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{labels: '{alertname="HypercubeTransactionOpen", topic="orders", transactional_id="stuck"}', value: 1}]
      - {expr: 'ALERTS{transactional_id="slow"}', eval_time: 14m}
      - {expr: ALERTS, eval_time: 16m}

  - name: an old restore point and a forgotten pause are reported once
    interval: 1m
    input_series:
      - {series: 'hcube_health_reports{instance="a", peer="00"}', values: 2x450}
      - {series: 'hcube_archive_restore_point_age_seconds{instance="a"}', values: 20x10 180+60x440}
      - {series: 'hcube_archive_restore_point_age_seconds{instance="b"}', values: 20x10 181+60x440}
      - {series: 'hcube_health_findings{instance="a", cause="archive-behind"}', values: _x11 1x440}
      - {series: 'hcube_health_findings{instance="a", cause="archive-paused"}', values: 1x450}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 10m}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 7h
        exp_samples:
          - {labels: '{alertname="HypercubeArchiveBehind"}', value: 1}
          - {labels: '{alertname="HypercubeArchiveWaiting"}', value: 1}

  - name: a disk that fills while the only archive fails says when it will be full
    interval: 1m
    input_series:
      - {series: 'hcube_disk_free_bytes{namespace="shop", hypercube="tiered", pod="tiered-0", instance="a"}', values: 9000-60x40}
      - {series: 'hcube_archive_restore_point_age_seconds{namespace="shop", hypercube="tiered", instance="a"}', values: 20x15 60+60x25}
      - {series: 'hcube_topic_archive_only_bytes{namespace="shop", hypercube="tiered", instance="b", topic="t"}', values: 5x40}
      - {series: 'hcube_disk_free_bytes{namespace="shop", hypercube="plain", pod="plain-0", instance="c"}', values: 9000-60x40}
      - {series: 'hcube_archive_restore_point_age_seconds{namespace="shop", hypercube="plain", instance="c"}', values: 20x15 60+60x25}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HypercubeDiskFilling"}', eval_time: 15m}
    alert_rule_test:
      - eval_time: 30m
        alertname: HypercubeDiskFilling
        exp_alerts:
          - exp_labels: {namespace: shop, hypercube: tiered, pod: tiered-0, severity: critical}
            exp_annotations:
              summary: The disk of shop/tiered-0 will be full in 2h 0m 0s
              description: The archive takes no messages, so none leave the disks. Then publishes fail. Run `hcube archive status`.
              runbook_url: docs/runbooks.md#hypercubediskfilling
