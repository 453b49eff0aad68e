# For the gauges of relay inbox watch. Load relay.rules.yml and inbox.rules.yml, too. Nothing here needs adapting.
groups:
  - name: inbox-watch
    rules:
      - alert: InboxEffectsLost
        # A watcher that is down, blind or in its first sweep shows no count, so the last one holds for up to a day.
        expr: last_over_time((max by (cluster, namespace, job, stream, consumer) (inbox_lost_effects + inbox_unknown_effects))[1d:30s]) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Consumer {{ $labels.consumer }} has no record of {{ $value }} acked events of stream {{ $labels.stream }}
          description: Run relay verify --inbox-url, as the runbook says. It tells lost events from rolled-back ones, and prints the next step.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#effects-lost

      - alert: InboxEffectsUnchecked
        # The relays list the JetStream consumers, so this also finds a watcher that was never started.
        # A watcher may run in another cluster or namespace than the relays, so only the consumer's name is matched.
        expr: |
          group by (cluster, namespace, job, consumer) (relay_consumer_wait_seconds{consumer!=""})
          unless on (consumer)
          label_replace(max by (durable) (inbox_checked_timestamp_seconds) > time() - 300, "consumer", "$1", "durable", "(.*)")
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Nothing checks the effects of JetStream consumer {{ $labels.consumer }} ({{ $labels.job }})
          description: Its watcher is down or blind, or finds no record of it. Silence this for a consumer that has no inbox.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#effects-unchecked

      - alert: InboxWatcherDown
        # InboxEffectsUnchecked misses a dead watcher while the watcher of another deployment checks consumers of the same names.
        # The first part finds a deployment that had a watcher within the week and has none. The second part finds one dead
        # watcher among several, as long as it is a target; a pod that a rollout has replaced is no target any more.
        expr: |
          group by (cluster, namespace, job) (
            (
              last_over_time(inbox_watcher_blind{stream=""}[7d])
              unless on (cluster, namespace, job) inbox_watcher_blind
            )
            or
            (
              last_over_time(inbox_watcher_blind{stream=""}[7d])
              and on (cluster, namespace, job, instance) up == 0
            )
          )
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A watcher has ended, or cannot be scraped ({{ $labels.job }})
          description: A lost effect in its inbox would raise no alert. Its log or exit code says why. If it is retired, silence this for a week.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#watcher-down

      - alert: InboxWatcherBlind
        expr: inbox_watcher_blind > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The watcher at {{ $labels.instance }} cannot check {{ if $labels.stream }}stream {{ $labels.stream }}{{ else }}its inbox{{ end }}
          description: Its log has the reason, such as an outage, a standby, row-level security or a missing privilege.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#watcher-blind

      - alert: InboxConsumerMissing
        expr: max by (cluster, namespace, job, stream, consumer) (inbox_missing_consumers) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Service {{ $labels.consumer }} lacks a JetStream consumer on stream {{ $labels.stream }}
          description: Start the service, which creates it again, but read the runbook first if its inbox_forgotten_seconds is above 0. If the service is retired, delete its rows from inbox_consumers.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#consumer-missing

      - alert: InboxFilterNarrowed
        # The range bridges a restart of the watcher, which forgets what only its own rounds have shown.
        expr: time() - max by (cluster, namespace, job, stream, consumer) (max_over_time(inbox_filter_narrowed_timestamp_seconds[1h]) > 0) < 3600
        labels: {severity: warning}
        annotations:
          summary: A subject is missing from the filter of service {{ $labels.consumer }} on stream {{ $labels.stream }}
          description: Its events are skipped. This warning can end after an hour, while the skipping continues. Unless the change was deliberate, follow the runbook.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#filter-narrowed

      - alert: InboxIDsForgotten
        expr: max by (cluster, namespace, job, stream, consumer) (inbox_forgotten_seconds) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A recreated consumer of service {{ $labels.consumer }} would apply messages of stream {{ $labels.stream }} that have no record
          description: Do not recreate or reset its JetStream consumer. Keep ids for longer than the stream's max_age. The runbook says when to silence this.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#ids-forgotten

      - alert: InboxSweepStalled
        expr: inbox_sweep_idle_seconds > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The watcher at {{ $labels.instance }} has swept nothing of stream {{ $labels.stream }} for {{ $value | humanizeDuration }}
          description: A loss among the older events would raise no alert. The watcher's log has the reason.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#sweep-stalled

      - alert: InboxSweepUnfinished
        # The range bridges restarts of the watcher, each of which begins the sweep again.
        expr: min by (cluster, namespace, job, stream, consumer) (min_over_time(inbox_unchecked_messages[1h])) > 0
        for: 2d
        labels: {severity: warning}
        annotations:
          summary: No sweep of stream {{ $labels.stream }} for consumer {{ $labels.consumer }} has ended in two days
          description: The sweep is too slow, or keeps beginning again. A loss among the older events would raise no alert.
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#sweep-stalled
