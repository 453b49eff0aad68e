package human

import "testing"

func TestFlow(t *testing.T) {
	t.Parallel()
	const statement = "SELECT 'two  blanks, and a long literal'\n  FROM a_table WHERE name = 'that also goes on and on';"
	for text, want := range map[string]string{
		"short  line\n": "short  line\n",
		"  relay verify names them, and relay repair sends them\n": "  relay verify names them, and relay\n    repair sends them\n",
		"  - drop the slot with the events that it has not sent":   "  - drop the slot with the events that\n    it has not sent",
		"  try: relay run --skip-event 'a  # b' --slot outbox  # if a supervisor runs relay, stop this one": "" +
			"  try: relay run --skip-event 'a  # b' --slot outbox\n       # if a supervisor runs relay,\n       # stop this one",
		"ALTER SYSTEM SET wal_level = 'logical';  -- then restart": "ALTER SYSTEM SET wal_level = 'logical';\n-- then restart",
		"nats stream edit A_STREAM_WITH_A_LONG_NAME --replicas 3":  "nats stream edit A_STREAM_WITH_A_LONG_NAME --replicas 3",
		statement: statement,
		"table outbox and stream OUTBOX  \x1b[1;32mBALANCED\x1b[0m": "table outbox and stream OUTBOX  \x1b[1;32mBALANCED\x1b[0m",
	} {
		if got := (OutputStyle{Width: 40}).Flow(text); got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
		if got := (OutputStyle{}).Flow(text); got != text {
			t.Errorf("a pipe gets %q of %q", got, text)
		}
	}
}
