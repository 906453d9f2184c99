# Alert rules for Prometheus: as a file, or in the PrometheusRule of the chart.
groups:
# Metrics of the peers. The chart's PodMonitor adds the labels namespace, hypercube and pod.
- name: hcube
  rules:
    # The findings of the peers with most reports. A peer that is cut off takes all others for stopped.
    - record: hypercube:findings
      expr: |-
        max by (namespace, hypercube, cause, peer, other_peer) (
          hcube_health_findings and on (namespace, hypercube, instance)
          hcube_health_reports == on (namespace, hypercube) group_left () max by (namespace, hypercube) (hcube_health_reports)
        )
    - alert: HypercubeDown
      # A target is a peer if it has the label hypercube, or had the metrics of one.
      expr: |-
        max by (namespace, hypercube) (
          up{hypercube!=""} or up and on (job, instance) present_over_time(hcube_groups[1w])
        ) == 0
      for: 2m
      labels:
        severity: critical
      annotations:
        summary: 'No peer of {{ $labels.namespace }}/{{ $labels.hypercube }} responds'
        description: 'All peers are down, or Prometheus cannot reach them. No other alert about them can fire. Run `hcube doctor`.'
        runbook_url: docs/runbooks.md#hypercubedown
    - alert: HypercubeSlotsUnderReplicated
      expr: min by (namespace, hypercube) (hcube_slots_under_replicated unless hcube_groups == 0) > 0
      for: 15m
      labels:
        severity: warning
      annotations:
        summary: '{{ $value }} slots of {{ $labels.namespace }}/{{ $labels.hypercube }} have fewer replicas than the replication factor'
        description: 'Another failure may leave these slots without a majority. `hcube cluster status` shows the missing peers.'
        runbook_url: docs/runbooks.md#hypercubeslotsunderreplicated
    - alert: HypercubeGroupsWithoutLeader
      # The second line is for peers of earlier versions.
      expr: |-
        max by (namespace, hypercube) (hypercube:findings{cause=~"no-leader|majority-down|majority-lost"})
        or max by (namespace, hypercube) (hcube_groups_without_leader) > 0 unless on (namespace, hypercube) hcube_health_reports
      for: 2m
      labels:
        severity: critical
      annotations:
        summary: 'Slots of {{ $labels.namespace }}/{{ $labels.hypercube }} have no leader'
        description: 'Publishes to these slots fail until a majority of their replicas is available. `hcube cluster status` shows the missing peers.'
        runbook_url: docs/runbooks.md#hypercubegroupswithoutleader
    - alert: HypercubePeerDown
      # The second line is for peers of earlier versions.
      expr: |-
        hypercube:findings{cause="peer-down"} unless on (namespace, hypercube, peer) hcube_health_reports
        or max by (namespace, hypercube) (hcube_members{state="down"}) > 0 unless on (namespace, hypercube) hcube_health_reports
      for: 5m
      labels:
        severity: warning
      annotations:
        summary: 'Peer {{ $labels.peer }} of {{ $labels.namespace }}/{{ $labels.hypercube }} is down'
        description: 'Other peers have taken over, but the cluster tolerates fewer failures. `kubectl -n {{ $labels.namespace }} get pods -l app.kubernetes.io/instance={{ $labels.hypercube }}` shows the pod.'
        runbook_url: docs/runbooks.md#hypercubepeerdown
    - alert: HypercubePeerCutOff
      # Its links may work for moments.
      expr: |-
        max without (cause) (
          max_over_time(hypercube:findings{cause="peer-cut-off"}[2m])
          or hypercube:findings{cause="peer-down"} and on (namespace, hypercube, peer) hcube_health_reports
        )
      for: 4m
      labels:
        severity: warning
      annotations:
        summary: 'Peer {{ $labels.peer }} of {{ $labels.namespace }}/{{ $labels.hypercube }} runs, but is cut off from the other peers'
        description: 'It cannot serve its clients. Check firewall, routes and MTU between the peers.'
        runbook_url: docs/runbooks.md#hypercubepeercutoff
    - alert: HypercubePeerSilent
      expr: hypercube:findings{cause="peer-silent"}
      for: 5m
      labels:
        severity: warning
      annotations:
        summary: 'Peer {{ $labels.peer }} of {{ $labels.namespace }}/{{ $labels.hypercube }} is connected, but does not respond in time'
        description: 'Check the processors, the memory and the network of its machine.'
        runbook_url: docs/runbooks.md#hypercubepeersilent
    - alert: HypercubeLinkDown
      expr: hypercube:findings{cause="link-down"}
      for: 5m
      labels:
        severity: warning
      annotations:
        summary: 'Peer {{ $labels.peer }} of {{ $labels.namespace }}/{{ $labels.hypercube }} cannot reach peer {{ $labels.other_peer }}'
        description: 'Requests take a detour, but slots tolerate fewer failures. Check firewall and routes between the two peers.'
        runbook_url: docs/runbooks.md#hypercubelinkdown
    - alert: HypercubePacketLoss
      # The finding comes and goes with the traffic.
      expr: max_over_time(hypercube:findings{cause="packet-loss"}[2m])
      for: 10m
      labels:
        severity: warning
      annotations:
        summary: 'Peer {{ $labels.peer }} of {{ $labels.namespace }}/{{ $labels.hypercube }} loses packets{{ with $labels.other_peer }} on its link to peer {{ . }}{{ end }}'
        description: 'Messages that take this way are late. Check cables, interfaces and switches.'
        runbook_url: docs/runbooks.md#hypercubepacketloss
    - alert: HypercubeDiskStalled
      expr: hypercube:findings{cause="disk-stalled"}
      for: 1m
      labels:
        severity: critical
      annotations:
        summary: 'The disk of peer {{ $labels.peer }} of {{ $labels.namespace }}/{{ $labels.hypercube }} completes no sync'
        description: 'The peer stores nothing. Check the volume and the log of the kernel.'
        runbook_url: docs/runbooks.md#hypercubediskstalled
    - alert: HypercubeDiskSlow
      expr: max_over_time(hypercube:findings{cause="disk-slow"}[2m])
      for: 15m
      labels:
        severity: warning
      annotations:
        summary: 'The disk of peer {{ $labels.peer }} of {{ $labels.namespace }}/{{ $labels.hypercube }} is much slower than the others'
        description: 'Other peers lead its slots. Check the volume, and the other programs that use it.'
        runbook_url: docs/runbooks.md#hypercubediskslow
    - alert: HypercubeDiskFilling
      # With a local retention, messages only leave the disks when the archive has them. The value is the time that is left.
      expr: |-
        min by (namespace, hypercube, pod) (
          hcube_disk_free_bytes / (-deriv(hcube_disk_free_bytes[15m]) > 0) < 86400
          and on (namespace, hypercube, instance) (hcube_archive_restore_point_age_seconds > 300)
        )
        and on (namespace, hypercube) hcube_topic_archive_only_bytes
      for: 5m
      labels:
        severity: critical
      annotations:
        summary: 'The disk of {{ $labels.namespace }}/{{ $labels.pod }} will be full in {{ $value | humanizeDuration }}'
        description: 'The archive takes no messages, so none leave the disks. Then publishes fail. Run `hcube archive status`.'
        runbook_url: docs/runbooks.md#hypercubediskfilling
    - alert: HypercubeDiskAlmostFull
      expr: hypercube:findings{cause="disk-almost-full"}
      for: 1m
      labels:
        severity: warning
      annotations:
        summary: 'The disk of peer {{ $labels.peer }} of {{ $labels.namespace }}/{{ $labels.hypercube }} is almost full'
        description: 'When it is full, publishes fail. Enlarge it, or reduce the retention of topics.'
        runbook_url: docs/runbooks.md#hypercubediskalmostfull
    - alert: HypercubeDiskFull
      expr: max by (namespace, hypercube, pod) (hcube_disk_full) == 1
      for: 1m
      labels:
        severity: critical
      annotations:
        summary: 'The volume of {{ $labels.namespace }}/{{ $labels.pod }} is full'
        description: 'The peer rejects publishes. Increase spec.storage.size, or reduce the retention of topics.'
        runbook_url: docs/runbooks.md#hypercubediskfull
    - alert: HypercubeDamageFound
      # increase() would miss the damage that a peer finds at its start.
      expr: |-
        max by (namespace, hypercube, pod) (
          hcube_damage_found_total > 0 unless hcube_damage_found_total == hcube_damage_found_total offset 1h
        )
      for: 1m
      labels:
        severity: warning
      annotations:
        summary: '{{ $labels.namespace }}/{{ $labels.pod }} has found damage in its files within an hour'
        description: 'The peer repairs it from other replicas, but its disk may be failing. `hcube doctor` shows whether the repair is complete.'
        runbook_url: docs/runbooks.md#hypercubedamagefound
    - alert: HypercubeRepairBehind
      expr: hypercube:findings{cause="damage"}
      for: 15m
      labels:
        severity: warning
      annotations:
        summary: 'Peer {{ $labels.peer }} of {{ $labels.namespace }}/{{ $labels.hypercube }} has not repaired its damaged files'
        description: 'A repair needs another replica and free space. `hcube doctor` shows what is missing.'
        runbook_url: docs/runbooks.md#hypercuberepairbehind
    - alert: HypercubeMessagesLost
      expr: max by (namespace, hypercube, topic, partition) (hcube_lost_offsets) > 0
      for: 1m
      labels:
        severity: critical
      annotations:
        summary: 'No replica of {{ $labels.namespace }}/{{ $labels.hypercube }} has a good copy of {{ $value }} offsets in partition {{ $labels.partition }} of topic {{ $labels.topic }}'
        description: 'Readers get an error there. `hcube topic skip-lost {{ $labels.topic }} --partition {{ $labels.partition }}` lets them continue without these messages.'
        runbook_url: docs/runbooks.md#hypercubemessageslost
    - alert: HypercubeLogLost
      expr: max by (namespace, hypercube) (hypercube:findings{cause="log-lost"})
      for: 2m
      labels:
        severity: critical
      annotations:
        summary: 'The log of a slot of {{ $labels.namespace }}/{{ $labels.hypercube }} is damaged on too many replicas'
        description: 'The slot accepts no messages. Start all peers. As the last resort, `hcube cluster scrub --accept-data-loss` continues with what is left.'
        runbook_url: docs/runbooks.md#hypercubeloglost
    - alert: HypercubeLogBehind
      expr: hypercube:findings{cause="log-behind"}
      for: 15m
      labels:
        severity: warning
      annotations:
        summary: 'Replicas of peer {{ $labels.peer }} of {{ $labels.namespace }}/{{ $labels.hypercube }} cannot vote, because its log is incomplete'
        description: 'Its disk went back in time, or a replica is being replaced. Start all peers.'
        runbook_url: docs/runbooks.md#hypercubelogbehind
    - alert: HypercubeReplicasDiffer
      expr: max by (namespace, hypercube) (hypercube:findings{cause=~"replicas-differ|replica-replaced"})
      for: 1m
      labels:
        severity: critical
      annotations:
        summary: 'A replica of {{ $labels.namespace }}/{{ $labels.hypercube }} differs from the others, or was replaced for that'
        description: 'It serves no client until the majority has replaced it. Start all peers, and run `hcube cluster scrub`.'
        runbook_url: docs/runbooks.md#hypercubereplicasdiffer
    - alert: HypercubeDataLost
      expr: max by (namespace, hypercube) (hypercube:findings{cause="data-lost"})
      for: 1m
      labels:
        severity: critical
      annotations:
        summary: '{{ $labels.namespace }}/{{ $labels.hypercube }} has continued without messages that were acknowledged, or may have been'
        description: 'Disks went back in time. `hcube cluster scrub` lists topics and offsets.'
        runbook_url: docs/runbooks.md#hypercubedatalost
    - alert: HypercubeScrubOverdue
      expr: hypercube:findings{cause="scrub-overdue"}
      for: 1d
      labels:
        severity: warning
      annotations:
        summary: 'Peer {{ $labels.peer }} of {{ $labels.namespace }}/{{ $labels.hypercube }} is late with the check of its files'
        description: 'Damage in messages that no client reads stays unnoticed. Run `hcube cluster scrub`.'
        runbook_url: docs/runbooks.md#hypercubescruboverdue
    - alert: HypercubeArchiveBehind
      expr: |-
        min by (namespace, hypercube) (hcube_archive_restore_point_age_seconds)
        and on (namespace, hypercube) hypercube:findings{cause="archive-behind"}
      for: 5m
      labels:
        severity: warning
      annotations:
        summary: 'The newest restore point of {{ $labels.namespace }}/{{ $labels.hypercube }} is {{ $value | humanizeDuration }} old'
        description: 'A total loss would cost all later messages. `hcube archive status` has the cause.'
        runbook_url: docs/runbooks.md#hypercubearchivebehind
    - alert: HypercubeArchiveFailing
      expr: hypercube:findings{cause=~"archive-(failing|fenced|damaged)"}
      for: 5m
      labels:
        severity: warning
      annotations:
        summary: 'The archive of {{ $labels.namespace }}/{{ $labels.hypercube }} does not work: {{ $labels.cause }}'
        description: 'Clients are not affected. `hcube archive status` has the cause.'
        runbook_url: docs/runbooks.md#hypercubearchivefailing
    - alert: HypercubeArchiveWaiting
      expr: hypercube:findings{cause=~"archive-(empty|paused)"}
      for: 6h
      labels:
        severity: warning
      annotations:
        summary: 'The archive of {{ $labels.namespace }}/{{ $labels.hypercube }} has waited for hours: {{ $labels.cause }}'
        description: 'Its first upload is not complete, or nothing expires until `hcube archive resume`.'
        runbook_url: docs/runbooks.md#hypercubearchivewaiting
    - alert: HypercubeSlotStateLarge
      expr: max by (namespace, hypercube) (hcube_slot_state_bytes / hcube_slot_state_limit_bytes) > 0.7
      for: 10m
      labels:
        severity: warning
      annotations:
        summary: 'The state of a slot of {{ $labels.namespace }}/{{ $labels.hypercube }} is at {{ $value | humanizePercentage }} of its limit'
        description: 'At the limit, the slot rejects new topics and publishers, and consumer groups receive no more messages. Delete unused topics and groups (`hcube topic list`, `hcube group list TOPIC`).'
        runbook_url: docs/runbooks.md#hypercubeslotstatelarge
    - alert: HypercubeGroupStandsStill
      expr: |-
        max by (namespace, hypercube, topic, group) (hcube_group_lag_seconds) > 600
        and max by (namespace, hypercube, topic, group) (max_over_time(hcube_group_in_flight_messages[10m])) == 0
      for: 5m
      labels:
        severity: warning
      annotations:
        summary: 'No consumer of group {{ $labels.group }} processes topic {{ $labels.topic }} of {{ $labels.namespace }}/{{ $labels.hypercube }}'
        description: 'The oldest message has waited for {{ $value | humanizeDuration }}. Check the pods of the consumers, and `hcube group show {{ $labels.topic }} {{ $labels.group }}`. Delete the group if it is no longer needed.'
        runbook_url: docs/runbooks.md#hypercubegroupstandsstill
    - alert: HypercubeKafkaGroupStandsStill
      expr: |-
        max by (namespace, hypercube, topic, group) (hcube_kafka_group_lag_seconds) > 600
        and max by (namespace, hypercube, topic, group) (changes(hcube_kafka_group_position[10m])) == 0
      for: 5m
      labels:
        severity: warning
      annotations:
        summary: 'No Kafka client of group {{ $labels.group }} processes topic {{ $labels.topic }} of {{ $labels.namespace }}/{{ $labels.hypercube }}'
        description: 'The oldest message has waited for {{ $value | humanizeDuration }}, and the group has committed no offset for ten minutes. Check the pods of the consumers, and `hcube group show {{ $labels.topic }} {{ $labels.group }}`. Delete the group if it is no longer needed.'
        runbook_url: docs/runbooks.md#hypercubekafkagroupstandsstill
    - alert: HypercubeTransactionOpen
      expr: max by (namespace, hypercube, topic, transactional_id) (hcube_transaction_oldest_open_seconds) > 300
      for: 1m
      labels:
        severity: warning
      annotations:
        summary: 'Transaction {{ $labels.transactional_id }} holds back the readers of topic {{ $labels.topic }} of {{ $labels.namespace }}/{{ $labels.hypercube }}'
        description: 'It has been open for {{ $value | humanizeDuration }}. Readers of committed messages wait until it ends. Check the producer with this transactional.id. `hcube doctor` shows when the transaction times out.'
        runbook_url: docs/runbooks.md#hypercubetransactionopen
    - alert: HypercubeGroupDeadMessages
      expr: sum by (namespace, hypercube, topic, group) (hcube_group_dead_messages) > 0
      for: 5m
      labels:
        severity: warning
      annotations:
        summary: 'Group {{ $labels.group }} of {{ $labels.namespace }}/{{ $labels.hypercube }} has given up {{ $value }} messages of topic {{ $labels.topic }}'
        description: '`hcube group dead {{ $labels.topic }} {{ $labels.group }}` shows them with the reasons. Repair the consumers, then run `hcube group retry {{ $labels.topic }} {{ $labels.group }} --all`.'
        runbook_url: docs/runbooks.md#hypercubegroupdeadmessages
    - alert: HypercubeGroupExpiredMessages
      expr: |-
        sum by (namespace, hypercube, topic, group) (hcube_group_expired_messages)
        - sum by (namespace, hypercube, topic, group) (hcube_group_expired_messages offset 1h) > 0
      for: 5m
      labels:
        severity: critical
      annotations:
        summary: 'Group {{ $labels.group }} of {{ $labels.namespace }}/{{ $labels.hypercube }} has lost {{ $value }} messages of topic {{ $labels.topic }} within an hour'
        description: 'Retention deleted them before they were finished. Increase the retention of the topic, or run more consumers.'
        runbook_url: docs/runbooks.md#hypercubegroupexpiredmessages
    - alert: HypercubeMergingBehind
      expr: max by (namespace, hypercube, pod) (hcube_sorted_files) / max by (namespace, hypercube, pod) (hcube_groups) > 200
      for: 1h
      labels:
        severity: warning
      annotations:
        summary: '{{ $labels.namespace }}/{{ $labels.pod }} has {{ $value }} files per slot'
        description: 'The disk is too slow to write sorted files while clients publish. Use a faster volume, or add peers.'
        runbook_url: docs/runbooks.md#hypercubemergingbehind
    - alert: HypercubeDeletedRecords
      expr: max by (namespace, hypercube, pod) (hcube_deleted_records_bytes) > 20e9
      for: 2h
      labels:
        severity: warning
      annotations:
        summary: 'deleted records use {{ $value | humanize1024 }}B on the volume of {{ $labels.namespace }}/{{ $labels.pod }}'
        description: 'A merge frees this space. If it fails, the log of the pod has "flush failed" with the cause, such as a full disk or a damaged file.'
        runbook_url: docs/runbooks.md#hypercubedeletedrecords
    - alert: HypercubeCompactionBehind
      expr: max by (namespace, hypercube, pod) (hcube_compaction_behind_seconds) > 3600
      for: 10m
      labels:
        severity: warning
      annotations:
        summary: 'a compaction has been due on {{ $labels.namespace }}/{{ $labels.pod }} for {{ $value | humanizeDuration }}'
        description: 'Compacted topics grow meanwhile. If the log of the pod has "compaction failed", it names the cause. Otherwise the peer needs more memory or a faster volume.'
        runbook_url: docs/runbooks.md#hypercubecompactionbehind
    - alert: HypercubeClockOff
      expr: max by (namespace, hypercube, pod) (abs(hcube_clock_offset_seconds)) > 10
      for: 5m
      labels:
        severity: warning
      annotations:
        summary: 'The clock of {{ $labels.namespace }}/{{ $labels.pod }} is {{ $value | humanizeDuration }} off'
        description: 'Check the NTP service of the Kubernetes node. Timestamps and retention follow the majority of the peers, but slots may reject publishes while another peer is down. A hypercube with one peer deletes no messages by age until the peer restarts.'
        runbook_url: docs/runbooks.md#hypercubeclockoff
    - alert: HypercubeCertificateExpires
      expr: min by (namespace, hypercube, pod) (hcube_http_certificate_expiry_seconds) - time() < 7 * 86400
      for: 1h
      labels:
        severity: warning
      annotations:
        summary: 'A TLS certificate of {{ $labels.namespace }}/{{ $labels.pod }} expires in {{ $value | humanizeDuration }}'
        description: 'Renew the certificate in the Secret spec.tls.secretName of the Hypercube. Peers renew their own certificates every day.'
        runbook_url: docs/runbooks.md#hypercubecertificateexpires
    - alert: HypercubeSigningKeysOld
      expr: time() - min by (namespace, hypercube, pod, issuer) (hcube_signing_keys_fetch_time_seconds) > 6 * 3600
      for: 10m
      labels:
        severity: warning
      annotations:
        summary: '{{ $labels.namespace }}/{{ $labels.pod }} cannot read the signing keys of {{ $labels.issuer }}'
        description: 'Clients can still connect, until the issuer signs tokens with a new key. The log of the pod has the cause.'
        runbook_url: docs/runbooks.md#hypercubesigningkeysold
    - alert: HypercubeTokenExpires
      expr: max by (namespace, hypercube, token) (hcube_token_expiry_time_seconds) - time() < 14 * 86400
      for: 10m
      labels:
        severity: warning
      annotations:
        summary: 'Token {{ $labels.token }} of {{ $labels.namespace }}/{{ $labels.hypercube }} is in use and expires in {{ $value | humanizeDuration }}'
        description: 'Run `hcube token renew`, give the new secret to its clients, and run `hcube token retire`.'
        runbook_url: docs/runbooks.md#hypercubetokenexpires
# Metrics of the operator.
- name: hcube-operator
  rules:
    - alert: HypercubeNotReady
      expr: max by (namespace, name) (hcube_operator_hypercube_ready) == 0
      for: 10m
      labels:
        severity: critical
      annotations:
        summary: 'Hypercube {{ $labels.namespace }}/{{ $labels.name }} is not ready'
        description: 'Clients may be unable to publish. `kubectl -n {{ $labels.namespace }} describe hypercube {{ $labels.name }}` shows the reason.'
        runbook_url: docs/runbooks.md#hypercubenotready
    - alert: HypercubeStalled
      expr: max by (namespace, name) (hcube_operator_hypercube_stalled) == 1
      for: 5m
      labels:
        severity: warning
      annotations:
        summary: 'Hypercube {{ $labels.namespace }}/{{ $labels.name }} needs your attention'
        description: 'The operator cannot fix a problem by itself. `kubectl -n {{ $labels.namespace }} describe hypercube {{ $labels.name }}` shows it in the condition Stalled.'
        runbook_url: docs/runbooks.md#hypercubestalled
    - alert: HcubeOperatorFails
      expr: sum by (kind) (rate(hcube_operator_reconcile_failures_total[10m])) > 0.05
      for: 15m
      labels:
        severity: warning
      annotations:
        summary: 'The hcube operator repeatedly fails to reconcile resources of the kind {{ $labels.kind }}'
        description: 'The log of the operator has the errors.'
        runbook_url: docs/runbooks.md#hcubeoperatorfails
    - alert: HcubeOperatorAbsent
      # Only if there was an operator within a week, because servers have none.
      expr: max(present_over_time(hcube_operator_leading[1w])) unless on() max(hcube_operator_leading) == 1
      for: 5m
      labels:
        severity: warning
      annotations:
        summary: 'The hcube operator has no leader'
        description: 'Clients can still publish and subscribe, but Hypercubes are neither repaired nor scaled. Check the pods of the operator.'
        runbook_url: docs/runbooks.md#hcubeoperatorabsent
