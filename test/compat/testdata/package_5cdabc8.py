"""What relay_inbox 0.16.0 has added: the token {partition:N}, and the JetStream consumers that it stands for."""

# No export shows the consumers. This path is not part of the record, and may follow the package's files.
from relay_inbox._partitions import durables_of

durables = durables_of("shipping", ["outbox.{partition:2}.order.placed"])
assert [durable.name for durable in durables] == ["shipping-0", "shipping-1"]
assert [durable.subjects for durable in durables] == [["outbox.0.order.placed"], ["outbox.1.order.placed"]]
assert len(durables_of("shipping", ["outbox.{partition:1024}.>"])) == 1024
