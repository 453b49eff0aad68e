# The gauges of inbox.rules.yml, read from a consumer's database, and so also while its service is stopped. The file has the
# format of postgres_exporter's --extend.query-path. With another exporter, name each gauge inbox_ and its column.
# docs/reference/alerts.md has the role, which cannot read payloads.
inbox:
  query: |
    SELECT consumer,
      coalesce(dead.letters, 0) AS dead_letters,
      coalesce(expired.spans, 0) AS expired_spans,
      coalesce(held.events, 0) AS held_events,
      greatest(extract(epoch FROM now() - held.first_due), 0)::float8 AS held_overdue_seconds
    FROM (SELECT DISTINCT consumer FROM inbox_consumers) AS known
    FULL JOIN (SELECT consumer, count(*) AS letters FROM inbox_dead GROUP BY 1) AS dead USING (consumer)
    FULL JOIN (SELECT consumer, count(*) AS spans FROM inbox_expired GROUP BY 1) AS expired USING (consumer)
    FULL JOIN (SELECT consumer, count(*) AS events, min(due_at) AS first_due FROM inbox_held GROUP BY 1) AS held USING (consumer)
  metrics:
    - consumer: {usage: LABEL, description: The service's Name.}
    - dead_letters: {usage: GAUGE, description: Rows in inbox_dead.}
    - expired_spans: {usage: GAUGE, description: Rows in inbox_expired.}
    - held_events: {usage: GAUGE, description: Rows in inbox_held.}
    - held_overdue_seconds: {usage: GAUGE, description: How long the most overdue row of inbox_held has been due.}
