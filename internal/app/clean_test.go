package app

import (
	"slices"
	"strings"
	"testing"
)

// Every variable of every command, so that a new one is covered too.
func TestVariablesAsEnvFilesLeaveThem(t *testing.T) {
	t.Parallel()
	a := &app{shared: newSharedSettings()}
	a.commands()
	for _, s := range slices.Concat(a.shared.all, a.own) {
		clean := "x"
		if s.choices != nil {
			clean = s.choices[0]
		}
		forms := []string{clean + "\r", clean + "\r\n"}
		if s.syntax != literalSyntax {
			forms = append(forms, "\ufeff "+clean+"\t\u00a0")
		}
		if !slices.Contains([]syntax{literalSyntax, nameSyntax, tableSyntax}, s.syntax) {
			forms = append(forms, `"`+clean+"\"\r", "'"+clean+"'")
		}
		if s.choices != nil {
			forms = append(forms, strings.ToUpper(clean))
		}
		for _, name := range s.env {
			for _, form := range forms {
				r := &reader{env: parseEnviron([]string{"\ufeff" + name + "=" + form}), sources: map[string]string{}}
				if got := r.text(s); got != clean || r.complaints != nil || r.doubts != nil {
					t.Errorf("%s=%q: %q, %v, %v", name, form, got, r.complaints, r.doubts)
				}
			}
		}
	}
}

func TestQuotesAndCommasThatCount(t *testing.T) {
	t.Parallel()
	s := newSharedSettings()
	for _, c := range []struct {
		*setting
		text, want string
	}{
		{s.natsPassword, ` "a b" `, ` "a b" `},
		{s.natsToken, `'t'`, `'t'`},
		{s.publication, `"P"`, `"P"`},
		{s.table, `"Outbox"`, `"Outbox"`},
		{s.table, `'"A"."B"'`, `"A"."B"`},
		{s.table, `"A","B", a."b,c",`, `"A"|"B"|a."b,c"`},
		{s.table, `"a.outbox, b.outbox"`, "a.outbox|b.outbox"},
		{s.column, "Topic = Type,\nid=Id,", "topic=Type|id=Id"},
		{s.header, `"Accept=a, b/c;q=1,Kind={topic},"`, "Accept=a, b/c;q=1|Kind={topic}"},
		{s.header, `ETag="a",B=5"`, `ETag="a"|B=5"`},
		{s.logLevel, "Warning", "warn"},
	} {
		if got := strings.Join(c.fromVariable(c.text), "|"); got != c.want {
			t.Errorf("%s %s: %s, want %s", c.name, c.text, got, c.want)
		}
	}
}

// --window 0 stops each run before it connects.
func TestEachCauseIsNamedOnceBeforeConnecting(t *testing.T) {
	t.Parallel()
	for variable, cause := range map[string]string{
		"RELAY_SUBJECT=outbox.${topic}":               "the $ is literal",
		`RELAY_TABLE="public.outbox"`:                 "with a dot in its name",
		`RELAY_PUBLICATION="p"`:                       "quotes are part of the value",
		"RELAY_HEADER=A=b # note":                     "comment on a line of its own",
		"RELAY_WINDOW_BYTES=64":                       "read as 64 B",
		"RELAY_WINDOW_BYTES=1,500GiB":                 "read as 1.5 TiB",
		"RELAY_WINDOW_BYTES=2PiB":                     "limit of 1.0 PiB",
		"RELAY_RETENTION=6M":                          "minutes or months",
		"RELAY_LAYOUT=other":                          "want debezium or default",
		"RELAY_HEADER=nameless":                       "want Name=text",
		"RELAY_SUBJECT=" + strings.Repeat("{", 1<<16): "RELAY_SUBJECT",
		"DATABASE_URL=Database=shop;Username=u":       "names no host",
	} {
		got := relay(t, []string{variable}, "run --window 0")
		if got.code != exitUsage || strings.Count(got.stderr, cause) != 1 || len(got.stderr) > 1000 {
			t.Errorf("%.50s: exit %d\n%.2000s", variable, got.code, got.stderr)
		}
	}
}
