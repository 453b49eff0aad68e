# Alerts for relay. Relays with the same labels cluster, namespace and job are one deployment, which the rules look at as a
# whole, so that a standby may come and go. So all relays of one slot must agree in those labels, and two slots must differ in
# one of them. The first two labels may be absent. The numbers are a start: put what you promise your consumers into RelayLag.
#
# Every alert names its section of docs/runbook.md, and has a test in rules_test.go.
groups:
  - name: relay
    rules:
      - alert: RelayNoLeader
        # A deployment that had relays within the week and has no ready leader, also when no relay can be scraped any more: the
        # other alerts then resolve for lack of data. The runbook says how to retire a deployment.
        # A leader that is not ready counts as none, so that the minute does not begin again when it yields.
        expr: |
          (
            group by (cluster, namespace, job) (last_over_time(relay_leader[7d]))
            unless
            group by (cluster, namespace, job) (relay_leader == 1 unless relay_ready == 0)
          )
          or absent(last_over_time(relay_leader[7d]))
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No ready relay holds the slot ({{ $labels.job }})
          description: Nothing is delivered, and PostgreSQL keeps the WAL. If a relay has ended, its exit code says why; GET /readyz on one that runs says what it waits for.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#no-leader

      - alert: RelayTwoLeaders
        expr: sum by (cluster, namespace, job) (relay_leader) > 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} relays say that they lead ({{ $labels.job }})'
          description: A slot has one holder. Either relays of several slots share their cluster, namespace and job, or one of them cannot hear that it was replaced.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#two-leaders

      - alert: RelayStalled
        expr: relay_leader == 1 and relay_ready == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The leader does not deliver ({{ $labels.instance }})
          description: >-
            It holds the slot and is not ready.
            {{ with printf "topk(1, increase(relay_publish_failures_total{cluster=%q, namespace=%q, job=%q, instance=%q, code!='duplicate'}[1h]) > 0)" $labels.cluster $labels.namespace $labels.job $labels.instance | query }}Publishing ended with {{ . | first | label "code" }}. {{ end -}}
            GET /readyz on it says what it waits for.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#stalled

      - alert: RelayHeldBack
        expr: max by (cluster, namespace, job, standby_slots) (relay_held_back) == 1
        labels: {severity: warning}
        annotations:
          summary: PostgreSQL holds events back for {{ $labels.standby_slots }} ({{ $labels.job }})
          description: A standby in synchronized_standby_slots is down or behind. Restore it, or remove its slot from the setting.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#held-back

      - alert: RelayStandbyNotReady
        expr: relay_leader == 0 and relay_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A standby could not take over ({{ $labels.instance }})
          description: GET /readyz on it says why.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#standby-not-ready

      - alert: RelayNoStandby
        # One relay is left of a deployment that had more for a quarter of an hour within the last week. The overlap of a lone
        # relay's rollout is shorter than that.
        expr: |
          count by (cluster, namespace, job) (relay_leader) == 1
          and
          max_over_time(count_over_time((count by (cluster, namespace, job) (relay_leader) > 1)[20m:5m])[7d:5m]) >= 4
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Only one relay is left ({{ $labels.job }})
          description: If it fails, nothing is delivered. The other one's log or exit code says why it has ended.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#no-standby

      - alert: RelayReplicaBehind
        # Longer than a rolling restart of three servers, during which one after the other is behind.
        expr: max by (cluster, namespace, job) (relay_stream_replicas_behind) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A replica of the stream stays behind ({{ $labels.job }})
          description: The loss of another NATS server can stop delivery. nats stream info names the replica.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#replica-behind

      - alert: RelayStreamFills
        # Silent for a stream without a limit: then the gauge is NaN.
        expr: max by (cluster, namespace, job) (relay_stream_fullness_ratio) >= 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The stream has used {{ $value | humanizePercentage }} of its limit ({{ $labels.job }})
          description: At its limit the stream refuses events, and delivery stops. First make room in max_file_store on every server, and then raise the limit.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#stream-fills

      - alert: RelaySecondPrimary
        # Relays check once a minute, and a deposed primary can stay writable for a moment.
        expr: max by (cluster, namespace, job) (relay_second_primary) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Two hosts of the database URL are writable ({{ $labels.job }})
          description: relay delivers the events of only one. relay status names both.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#second-primary

      - alert: RelayLag
        expr: max by (cluster, namespace, job) (relay_lag_seconds) > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The oldest pending event is {{ $value | humanizeDuration }} old ({{ $labels.job }})
          description: Events are committed faster than the stream takes them, the stream takes none, or the walsender is behind.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#lag

      - alert: RelayConsumerStuck
        # relay delivers, and is not to blame. The longest standstill of any consumer of the stream.
        # The gauge is one scrape old, so with a scrape every 30 s this fires between 4.5 and 6 minutes after the last ack.
        expr: max by (cluster, namespace, job) (relay_consumer_still_seconds) > 180
        # Until its first ack, a new consumer of an old stream counts as stalled since its oldest message.
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A consumer has acked nothing for {{ $value | humanizeDuration }}, and messages wait for it ({{ $labels.job }})
          description: From the fifth minute on, relay status and GET /readyz on any relay name the consumer and say whether a process asks for its messages.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#consumer-stuck

      - alert: RelayConsumerLate
        # One event that hangs among others, or a consumer that falls behind. To exempt a consumer, silence its label.
        # The last value counts for two minutes while no relay knows the wait. Otherwise relays that can list the consumers
        # only now and then would raise neither this alert nor the next.
        expr: |
          max by (cluster, namespace, job, consumer) (max_over_time(relay_consumer_wait_seconds[2m])) > 600
          unless
          max by (cluster, namespace, job, consumer) (relay_consumer_wait_seconds) <= 600
        # Until a consumer's next ack, its ack floor can be too low, and its wait too long.
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: An event has waited {{ $value | humanizeDuration }} for consumer {{ $labels.consumer }} ({{ $labels.job }})
          description: relay status names its aggregate. A handler fails or hangs, the service is stopped or too slow, or it replays the stream.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#consumer-late

      - alert: RelayConsumersUnknown
        # Only NaN differs from itself.
        expr: |
          group by (cluster, namespace, job) (
            relay_consumer_wait_seconds != relay_consumer_wait_seconds
            and on (cluster, namespace, job, instance) relay_leader == 1
          )
        # The loss of one NATS server hides the consumers for up to a minute.
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The leader cannot see all consumers ({{ $labels.job }})
          description: A consumer that is stuck or late would raise no alert. relay status and relay doctor say why.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#consumers-unknown

      - alert: RelayConsumerExpired
        # JetStream forgets this when the consumer is next served; inbox.rules.yml alerts on the consumer's own record.
        expr: max by (cluster, namespace, job) (relay_consumer_expired_messages) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Up to {{ $value }} messages left the stream before a consumer had them ({{ $labels.job }})
          description: relay status names the consumer. Start its service, and send the events again.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#consumer-expired

      - alert: RelayInterrupted
        expr: sum by (cluster, namespace, job, code) (increase(relay_publish_failures_total{code!="duplicate"}[15m])) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Publishing is interrupted again and again, {{ $labels.code }} ({{ $labels.job }})
          description: '{{ $value | humanize }} times in a quarter of an hour. Each time the relay reads the tail of the stream back and resumes.'
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#interrupted

      - alert: RelaySessionsEnd
        expr: sum by (cluster, namespace, job) (increase(relay_sessions_total[15m])) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Sessions with PostgreSQL end again and again ({{ $labels.job }})
          description: '{{ $value | humanize }} times in a quarter of an hour somebody began to lead.'
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#sessions-end

  - name: relay-slot
    rules:
      - alert: RelaySlotDanger
        # Lost within the hour if its room keeps shrinking, or nine tenths are used.
        expr: |
          min by (cluster, namespace, job) (predict_linear(relay_slot_safe_bytes[15m], 3600)) < 0
          or
          min by (cluster, namespace, job) (relay_slot_safe_bytes / (relay_slot_safe_bytes + relay_slot_retained_bytes)) < 0.1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The slot will be lost ({{ $labels.job }})
          description: When it holds more WAL than max_slot_wal_keep_size, PostgreSQL gives it up, and what it has not delivered is in the table only.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#slot-danger

      - alert: RelaySlotFills
        expr: |
          min by (cluster, namespace, job) (predict_linear(relay_slot_safe_bytes[1h], 6 * 3600)) < 0
          or
          min by (cluster, namespace, job) (relay_slot_safe_bytes / (relay_slot_safe_bytes + relay_slot_retained_bytes)) < 0.25
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The slot has little room left ({{ $labels.job }})
          description: It is lost within hours if nothing changes.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#slot-danger

      - alert: RelayWALHeld
        # For servers without max_slot_wal_keep_size, where the disk is the limit.
        expr: max by (cluster, namespace, job) (relay_slot_retained_bytes) > 20 * 1024 * 1024 * 1024
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The slot holds back {{ $value | humanize1024 }}B of WAL ({{ $labels.job }})
          description: Without max_slot_wal_keep_size it grows until the disk is full and PostgreSQL stops.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#wal-held

      - alert: RelayCatalogHeld
        # Half of autovacuum_freeze_max_age. A slot that moves is some thousand transactions behind.
        expr: max by (cluster, namespace, job) (relay_slot_catalog_age_transactions) > 100e6
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The slot has kept VACUUM from the catalogues for {{ $value | humanize }} transactions ({{ $labels.job }})
          description: The catalogues of all databases grow and get slow. After 2000 million transactions PostgreSQL refuses to write.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#catalogue-held

  # Silent where relays run without --retention: then the gauges are NaN or missing.
  - name: relay-retention
    rules:
      - alert: RelayRetention
        # The newest success of any relay of the deployment: only the leader deletes.
        expr: time() - max by (cluster, namespace, job) (relay_retention_last_success_timestamp_seconds) > 6 * 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Old events have not been deleted for {{ $value | humanizeDuration }} ({{ $labels.job }})
          description: The outbox table grows. The log has the reason.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#retention

      - alert: RelayPartitionsEnd
        expr: max by (cluster, namespace, job) (relay_outbox_partitions_ahead_seconds) < 2 * 86400
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: The outbox has partitions for {{ $value | humanizeDuration }} only ({{ $labels.job }})
          description: After that PostgreSQL refuses its rows, and the application's transactions with them.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#retention

  - name: relay-promises
    rules:
      - alert: RelayOrderBroken
        expr: sum by (cluster, namespace, job) (increase(relay_order_broken_total[1h])) > 0
        labels: {severity: critical}
        annotations:
          summary: Events are in the stream out of order ({{ $labels.job }})
          description: Another program writes into the stream. The log has the events.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#order-broken

      - alert: RelayStreamRegressed
        expr: sum by (cluster, namespace, job) (increase(relay_stream_regressions_total[1h])) > 0
        labels: {severity: critical}
        annotations:
          summary: The broker lost events that it had acked ({{ $labels.job }})
          description: What PostgreSQL still had was sent again; what was confirmed before is gone from the stream. The log has the sequences.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#stream-regressed

      - alert: RelayForeignWriter
        expr: sum by (cluster, namespace, job) (increase(relay_foreign_messages_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: Another program writes into the stream ({{ $labels.job }})
          description: Only in a stream of its own does relay promise order and no doubles.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#foreign-writer

      - alert: RelayEventDropped
        expr: sum by (cluster, namespace, job) (increase(relay_events_dropped_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: An event was left out because of --skip-event ({{ $labels.job }})
          description: Remove the flag when it has done its work, and tell the consumers what they will not see.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#poison

      - alert: RelayEventsMissing
        expr: max by (cluster, namespace, job) (relay_missing_events) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} events are in the outbox and not in the stream ({{ $labels.job }})"
          description: Retention keeps their rows. relay verify names them, and relay repair sends them.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#events-missing

      - alert: RelayAuditStale
        expr: max by (cluster, namespace, job) (relay_audit_stale) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The audit has no recent result ({{ $labels.job }})"
          description: A missing event would not be reported. The leader's log says why the audit fails, and relay verify compares now.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#events-missing

      - alert: RelayEventsUnknown
        expr: max by (cluster, namespace, job) (relay_unknown_events) > 0
        labels: {severity: warning}
        annotations:
          summary: "There is no evidence that {{ $value }} events were stored ({{ $labels.job }})"
          description: Retention keeps their rows. relay verify names them, and says how to send them or abandon them.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#events-missing

      - alert: RelayEventsRolledBack
        # For an hour from the stored time. The range bridges a restart or a takeover, during which no relay shows that time.
        # The time is also the label found, so that a second rollback is a new alert, which notifies again.
        expr: |
          count_values by (cluster, namespace, job) (
            "found", max by (cluster, namespace, job) (max_over_time(relay_rollback_timestamp_seconds[1h])) > time() - 3600
          )
        labels: {severity: critical}
        annotations:
          summary: A failover or a restore has rolled back published events ({{ $labels.job }})
          description: >-
            Consumers may have acted on transactions that no longer exist, as found at {{ $labels.found | humanizeTimestamp }}.
            relay status prints the command that lists the events. Rule out a false report before you undo anything.
            This alert ends after an hour, whether or not anybody has acted.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#events-rolled-back

      - alert: RelayIDsRestarted
        # As RelayEventsRolledBack: the range outlasts the process that has warned, and a second restart notifies again.
        expr: |
          count_values by (cluster, namespace, job) (
            "found", max by (cluster, namespace, job) (max_over_time(relay_ids_restarted_timestamp_seconds[1h])) > time() - 3600
          )
        labels: {severity: critical}
        annotations:
          summary: The serial ids of the outbox have begun again ({{ $labels.job }})
          description: >-
            Consumers set new events aside, or skip them as duplicates, as found at {{ $labels.found | humanizeTimestamp }}.
            Advance the sequence, discard the dead letters that are copies and would take effect twice, and retry the others.
            This alert ends after an hour, whether or not anybody has acted.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#if-the-stream-has-stored-the-events

      # By the timestamp, since a new process can repair before the first scrape of its counters.
      - alert: RelaySlotRepaired
        expr: relay_slot_repairs_total > 0 and ignoring (order) time() - relay_slot_repair_timestamp_seconds < 900
        labels: {severity: warning}
        annotations:
          summary: "The slot was lost and recreated, with {{ $labels.order }} order of events ({{ $labels.job }})"
          description: >-
            Since this relay started, repairs have sent
            {{ with printf "relay_slot_repair_sent_events_total{cluster=%q,namespace=%q,job=%q,instance=%q}" $labels.cluster $labels.namespace $labels.job $labels.instance | query }}{{ . | first | value }}{{ end }}
            events, and found
            {{ with printf "relay_slot_repair_rolled_back_events_total{cluster=%q,namespace=%q,job=%q,instance=%q}" $labels.cluster $labels.namespace $labels.job $labels.instance | query }}{{ . | first | value }}{{ end }}
            rolled back by a failover. The latter also raise RelayEventsRolledBack.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#the-slot-is-lost

      - alert: RelayEventsParked
        expr: max by (cluster, namespace, job) (relay_parked_events) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} events could not be stored and are parked ({{ $labels.job }})"
          description: The events behind them are delivered. relay verify names them with the reason, and relay repair sends what can be stored by now.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#poison

  # A relay that has ended has no metrics. On Kubernetes, kube-state-metrics knows how its container ended.
  # It keeps that exit code for the life of the pod, so both rules also need a recent restart, and a container that has not
  # been ready for two minutes on end since.
  - name: relay-ended
    rules:
      - alert: RelayPoison
        expr: |
          max by (cluster, namespace, pod) (kube_pod_container_status_last_terminated_exitcode{container="relay"}) == 4
          and on (cluster, namespace, pod) increase(kube_pod_container_status_restarts_total{container="relay"}[10m]) > 0
          and on (cluster, namespace, pod) min_over_time(kube_pod_container_status_ready{container="relay"}[2m]) == 0
        labels: {severity: critical}
        annotations:
          summary: One event can never be stored ({{ $labels.pod }})
          description: Everything before it is delivered, nothing after it. The log has its position and the line to type.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#poison

      - alert: RelayUnfit
        expr: |
          max by (cluster, namespace, pod) (kube_pod_container_status_last_terminated_exitcode{container="relay"}) >= 5 < 7
          and on (cluster, namespace, pod) increase(kube_pod_container_status_restarts_total{container="relay"}[10m]) > 0
          and on (cluster, namespace, pod) min_over_time(kube_pod_container_status_ready{container="relay"}[2m]) == 0
        # A first deployment exits with 5 until its setup Job has run.
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Slot, table or publication cannot be used, exit code {{ $value }} ({{ $labels.pod }})
          description: 5 is the slot, 6 the table or the publication. A restart does not mend it.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#the-relay-does-not-run
