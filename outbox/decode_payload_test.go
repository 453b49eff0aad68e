package outbox

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/relay/relay/internal/sandbox"
)

// TestDecoder_Bytea: a bytea payload is decoded to the bytes that it holds.
func TestDecoder_Bytea(t *testing.T) {
	t.Parallel()
	all := make([]byte, 256)
	for i := range all {
		all[i] = byte(i)
	}
	random := make([]byte, 100_000)
	source := rand.New(rand.NewPCG(31, 0))
	for i := range random {
		random[i] = byte(source.Uint32())
	}
	d := newDecoder(t, DefaultTemplate, standard(typeBytea))
	for name, payload := range map[string][]byte{
		"empty":               {},
		"binary":              {0x00, 0xff, 0x0a, 0x0d},
		"every byte":          all,
		"100 kB":              random,
		"text":                []byte("hello"),
		"looks like hex":      []byte(`\x41`),
		"looks like escape":   []byte(`\\ \001`),
		"backslash at an end": []byte(`\`),
		"quotes":              []byte(`'"`),
	} {
		for format, text := range map[string]string{
			"hex": `\x` + hex.EncodeToString(payload), "upper-case hex": fmt.Sprintf(`\x%X`, payload),
		} {
			ev := decode(t, d, "1", "t", text, nil, nil, nil, nil)
			if !bytes.Equal(ev.Payload, payload) || reason(t, &ev) != "" {
				t.Errorf("%s in %s format: %q", name, format, ev.Payload)
			}
		}
	}
}

// TestDecoder_KeepsOtherPayloads: a payload that is not bytea stays as it is, byte for byte.
func TestDecoder_KeepsOtherPayloads(t *testing.T) {
	t.Parallel()
	for name, typ := range map[string]uint32{"json": 114, "jsonb": typeJSONB, "text": typeText, "domain": 99999} {
		d := newDecoder(t, DefaultTemplate, standard(typ))
		for _, payload := range []string{
			`12345678901234567890`,
			`0.1000000000000000055511151231257827`,
			`1e400`,
			`{"b":1,"a":2,"a":3}`,
			`{ "b" : 1 ,  "a":2}`,
			`"<&>"`,
			`"😀"`,
			"\"\u2028\"",
			`"\u0000"`,
			`"\u00e9"`,
			"{\n\t\"a\": null\r\n}",
			`\x41`,
			`a\\b\001`,
			"\xff\xfe", // a database in SQL_ASCII
		} {
			ev := decode(t, d, "1", "t", payload, nil, nil, nil, nil)
			if string(ev.Payload) != payload || reason(t, &ev) != "" {
				t.Errorf("%s %q came out as %q", name, payload, ev.Payload)
			}
		}
	}
}

// TestDecoder_NullAndEmptyColumns: an event needs an id and a topic. Any other column may be NULL or empty.
func TestDecoder_NullAndEmptyColumns(t *testing.T) {
	t.Parallel()
	const noID, noTopic = "its id is NULL or empty", "its topic is NULL or empty"
	for _, typ := range []uint32{typeText, typeBytea} {
		d := newDecoder(t, DefaultTemplate, standard(typ))
		for _, test := range []struct {
			name   string
			values []any
			want   string
		}{
			{"payload NULL", []any{"1", "t", nil, "a", "2", "{}", "now"}, ""},
			{"payload empty", []any{"1", "t", "", "a", "2", "{}", "now"}, ""},
			{"id NULL", []any{nil, "t", `\x70`, "a", "2", "{}", "now"}, noID},
			{"id empty", []any{"", "t", `\x70`, "a", "2", "{}", "now"}, noID},
			{"topic NULL", []any{"1", nil, `\x70`, "a", "2", "{}", "now"}, noTopic},
			{"topic empty", []any{"1", "", `\x70`, "a", "2", "{}", "now"}, noTopic},
			{"aggregate NULL", []any{"1", "t", `\x70`, nil, "2", "{}", "now"}, ""},
			{"aggregate empty", []any{"1", "t", `\x70`, "", "2", "{}", "now"}, ""},
			{"sequence NULL", []any{"1", "t", `\x70`, "a", nil, "{}", "now"}, ""},
			{"headers NULL", []any{"1", "t", `\x70`, "a", "2", nil, "now"}, ""},
			{"headers empty", []any{"1", "t", `\x70`, "a", "2", "", "now"}, ""},
			{"id and topic NULL", []any{nil, nil, nil, nil, nil, nil, nil}, noID},
		} {
			ev := decode(t, d, test.values...)
			if why := reason(t, &ev); why != test.want {
				t.Errorf("%s: %q, want %q", test.name, why, test.want)
			}
			if test.values[2] == nil || test.values[2] == "" {
				if len(ev.Payload) != 0 {
					t.Errorf("%s: payload %q", test.name, ev.Payload)
				}
			}
			if values := row(test.values...); ev.ID != string(values[0]) || ev.AggregateID != string(values[3]) || ev.Sequence != string(values[4]) {
				t.Errorf("%s: id %q, aggregate %q, sequence %q", test.name, ev.ID, ev.AggregateID, ev.Sequence)
			}
		}
	}
	// No topic is required if the subject does not contain it.
	d := newDecoder(t, "o.{aggregate_id}", standard(typeText))
	if ev := decode(t, d, "1", nil, "p", "a", nil, nil, nil); reason(t, &ev) != "" {
		t.Errorf("reason %q", reason(t, &ev))
	}
}

// TestI6_ID: the id is a function of the id column alone, whatever else the row holds, and wherever the row is in the
// stream.
func TestI6_ID(t *testing.T) {
	t.Parallel()
	const id = "7b1c9f3e-0000-4000-8000-1234567890ab"
	for _, template := range []string{DefaultTemplate, "{topic}", "x.{aggregate_id}.{topic}", "x.{id}"} {
		for _, typ := range []uint32{typeText, typeBytea, typeJSONB} {
			d := newDecoder(t, template, standard(typ))
			for _, rest := range [][]any{
				{"t", "", "a", nil, nil, nil},
				{"t", `\x00`, "a", nil, nil, nil},
				{"other", `\x7b`, "b", "9", `{"Nats-Msg-Id": "x"}`, "now"},
				{"a b", `\x7b`, "b", "-1", `{"relay-position": "x"}`, "then"},
				{nil, nil, nil, nil, nil, nil},
			} {
				for range 2 {
					if ev := decode(t, d, append([]any{id}, rest...)...); ev.ID != id {
						t.Errorf("id %q of the row %q", ev.ID, rest)
					}
				}
			}
			decode(t, d, "another", "t", `\x7b`, "a", nil, nil, nil)
		}
	}
}

// TestDecoder_OwnMemory: events do not change when their buffer is used again.
func TestDecoder_OwnMemory(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const rows = 5000
	for _, typ := range []uint32{typeText, typeBytea} {
		d := newDecoder(t, DefaultTemplate, standard(typ))
		events := make([]Event, rows)
		want := make([]Event, rows)
		var buffer []byte
		for i := range rows {
			payload := bytes.Repeat([]byte{byte('a' + i%26)}, i%700)
			if i%500 == 499 {
				payload = bytes.Repeat([]byte(fmt.Sprintf("%d ", i)), 10_000)
			}
			want[i] = Event{
				ID: fmt.Sprintf("id-%d", i), Subject: fmt.Sprintf("outbox.topic-%d", i%50), AggregateID: fmt.Sprintf("aggregate-%d", i%9),
				Sequence: fmt.Sprint(i), Payload: payload, Headers: []Header{{"Number", fmt.Sprint(i)}},
			}
			text := payload
			if typ == typeBytea {
				text = fmt.Appendf(nil, `\x%x`, payload)
			}
			values := row(want[i].ID, fmt.Sprintf("topic-%d", i%50), text, want[i].AggregateID, want[i].Sequence, fmt.Sprintf(`{"Number": "%d"}`, i), nil)
			buffer = appendInsert(buffer[:0], testOID, values...)
			if ours, err := d.Insert(buffer, &events[i]); !ours || err != nil {
				t.Fatal(ours, err)
			}
			for j := range buffer {
				buffer[j] = 0xee
			}
		}
		for i := range events {
			// Appending to the payload of one event does not change the next event.
			_ = append(events[i].Payload, 0xee, 0xee)
		}
		for i := range events {
			if diff := cmp.Diff(want[i], events[i], ignoreInternals(), sameBytes()); diff != "" {
				t.Fatalf("event %d: %s", i, diff)
			}
		}
	}
}

// The catalog may have changed since the row was written, so the decoder has to refuse it, too.
func TestDecoder_LargeObjectIsPoison(t *testing.T) {
	t.Parallel()
	ev := decode(t, newDecoder(t, DefaultTemplate, standard(oidOID)), "1", "t", "16947", nil, nil, nil, nil)
	if why := reason(t, &ev); !strings.Contains(why, "large object") {
		t.Errorf("reason %q", why)
	}
}
