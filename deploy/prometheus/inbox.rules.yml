# For services that consume with package inbox. The gauges come from relay inbox watch, the query in inbox.queries.yml, or
# examples/integrations/metrics.go. Without them these rules are silent; docs/reference/alerts.md has a rule for that.
groups:
  - name: inbox
    rules:
      - alert: InboxDeadLetters
        # Each replica reports the same table.
        expr: max by (cluster, namespace, job, consumer) (inbox_dead_letters) > 0
        # A message that was redelivered twice also has a row while it is being handled.
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Consumer {{ $labels.consumer }} has {{ $value }} dead letters"
          description: "relay inbox dead lists them with their errors. Fix the cause, then run relay inbox retry. Later events of the aggregate may have been handled already."
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#dead-letters
      - alert: InboxExpiredMessages
        expr: max by (cluster, namespace, job, consumer) (inbox_expired_spans) > 0
        labels:
          severity: warning
        annotations:
          summary: "Messages left the stream before consumer {{ $labels.consumer }} had them"
          description: "The table inbox_expired has their sequences. Send the events again, which then follow later ones, and delete its rows."
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#consumer-expired
      - alert: InboxHeldEvents
        # Held events are acked, so relay's gauges do not show them. Their number is no fault: a busy service may always have some.
        expr: max by (cluster, namespace, job, consumer) (inbox_held_overdue_seconds) > 600
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A held event of consumer {{ $labels.consumer }} has been due for {{ $value | humanizeDuration }}"
          description: "Its service is stopped, its handler hangs, or it waits behind an event that keeps failing or is a dead letter."
          runbook_url: https://github.com/relay/relay/blob/main/docs/runbook.md#held-events
