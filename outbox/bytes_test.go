package outbox

import (
	"encoding/json"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/sandbox"
)

// TestEveryByte puts each byte at the start, in the middle and at the end of each text of an event. Writer, decoder,
// --header and constraint accept the text exactly if NATS delivers it unchanged, apart from what they refuse on purpose.
// doctor and verify judge with the decoder.
func TestEveryByte(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	trimmed := func(s string) bool { return strings.Trim(s, "\v\f") != s }
	for name, c := range map[string]struct {
		put      func(*Draft, string)
		stricter func(string) bool
	}{
		"header name":  {func(d *Draft, s string) { d.Headers = Carrier{s: "v"} }, func(string) bool { return false }},
		"header value": {func(d *Draft, s string) { d.Headers = Carrier{"n": s} }, trimmed},
		"id":           {func(d *Draft, s string) { d.ID = s }, trimmed},
		"aggregate id": {func(d *Draft, s string) { d.AggregateID = s }, trimmed},
		"topic": {
			func(d *Draft, s string) { d.Topic = s },
			func(s string) bool { return strings.ContainsAny(s, "\x00\v\f") },
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			delivers, verdicts := natsVerdict(t), relayVerdicts(t)
			for _, text := range everyByte() {
				d := Draft{ID: "1", Topic: "t", AggregateID: "a", Headers: Carrier{"n": "v"}}
				c.put(&d, text)
				want := utf8.ValidString(text) && !c.stricter(text) && delivers(&d)
				for who, got := range verdicts(&d, text) {
					if got != want {
						t.Errorf("%s accepts %q: %t, want %t", who, text, got, want)
					}
				}
			}
		})
	}
}

// everyByte has the bytes above ASCII twice: raw, and as the code point that PostgreSQL can hold.
func everyByte() (texts []string) {
	for b := range 256 {
		forms := []string{string([]byte{byte(b)})}
		if b >= utf8.RuneSelf {
			forms = append(forms, string(rune(b)))
		}
		for _, s := range forms {
			texts = append(texts, s+"z", "y"+s+"z", "y"+s)
		}
	}
	return texts
}

// natsVerdict returns a function that reports whether a draft passes through client library and server unchanged.
func natsVerdict(t *testing.T) func(*Draft) bool {
	nc, err := nats.Connect(sandbox.JetStream(t).URL(), nats.Timeout(sandbox.Patience))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	prefix := sandbox.Name(t) + "."
	sub, err := nc.SubscribeSync(prefix + ">")
	if err != nil {
		t.Fatal(err)
	}
	return func(d *Draft) bool {
		sent := &nats.Msg{Subject: prefix + d.Topic, Header: nats.Header{HeaderMsgID: {d.ID}, HeaderAggregateID: {d.AggregateID}}}
		for name, value := range d.Headers {
			sent.Header.Set(name, value)
		}
		if nc.PublishMsg(sent) != nil {
			return false
		}
		if err := nc.Flush(); err != nil {
			t.Fatal(err)
		}
		if n, _, _ := sub.Pending(); n == 0 {
			return false
		}
		got, err := sub.NextMsg(time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		same := got.Subject == sent.Subject
		for name := range sent.Header {
			same = same && got.Header.Get(name) == sent.Header.Get(name)
		}
		return same
	}
}

// relayVerdicts returns a function that asks each check which the draft's odd text can reach.
func relayVerdicts(t *testing.T) func(d *Draft, text string) map[string]bool {
	conn, decoder := ddlConn(t), newDecoder(t, DefaultTemplate, standard(typeText))
	writer, err := (&Writer{}).encoder()
	if err != nil {
		t.Fatal(err)
	}
	types := map[string]string{ColumnID: "text", ColumnTopic: "text", ColumnPayload: "text", ColumnAggregateID: "text", ColumnHeaders: "jsonb"}
	templated, err := Layout{}.WithHeader("n={payload}")
	if err != nil {
		t.Fatal(err)
	}
	constraint := func(layout Layout, row ...any) (accepts bool) {
		err := conn.QueryRow(t.Context(), "SELECT ("+CheckSQL(types, CheckOptions{Layout: layout})+") IS NOT FALSE "+
			"FROM (VALUES ($1, $2, $3, $4, $5::text::jsonb)) t (id, topic, payload, aggregate_id, headers)", row...).Scan(&accepts)
		if err != nil {
			t.Fatal(err)
		}
		return accepts
	}
	return func(d *Draft, text string) map[string]bool {
		_, err := writer.row(t.Context(), d)
		all := map[string]bool{"the writer": err == nil}
		for name, value := range d.Headers {
			if name == text && !strings.Contains(name, "=") || value == text && !strings.ContainsAny(value, "{}") { // the flag's syntax
				_, err := Layout{}.WithHeader(name + "=" + value)
				all["--header"] = err == nil
			}
		}
		if !utf8.ValidString(text) || strings.Contains(text, "\x00") {
			return all // no row has such a text
		}
		headers, err := json.Marshal(d.Headers)
		if err != nil {
			t.Fatal(err)
		}
		ev := decode(t, decoder, d.ID, d.Topic, "", d.AggregateID, nil, string(headers), nil)
		all["the decoder"] = ev.Check(Limits{}) == nil
		all["the constraint"] = constraint(Layout{}, d.ID, d.Topic, "", d.AggregateID, string(headers))
		if d.Headers["n"] == text {
			all["the constraint for --header"] = constraint(templated, d.ID, d.Topic, text, d.AggregateID, nil)
		}
		return all
	}
}
