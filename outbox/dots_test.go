package outbox

import "testing"

// Decoder, writer and constraint agree that only the column which ends the template may have a dot.
func TestDotInFinalColumn(t *testing.T) {
	t.Parallel()
	conn := ddlConn(t)
	types := map[string]string{ColumnID: "text", ColumnTopic: "text", ColumnPayload: "text", ColumnAggregateID: "text"}
	for _, c := range []struct {
		template, aggregate string
		want                bool
	}{
		{"o.{topic}.{aggregate_id}", "info@example.com", true},
		{"o.{topic}.to-{aggregate_id}", "a.b.c", true},
		{"o.{topic}.to-{aggregate_id}", "", false},
		{"o.{topic}.{aggregate_id}", "a.", false},
		{"o.{topic}.{aggregate_id}", "a.>", false},
		{"o.{aggregate_id}.{topic}", "a.b", false},
		{"o.{topic}.{aggregate_id}.x", "a.b", false},
		{"o.{aggregate_id}.{aggregate_id}", "a.b", false},
	} {
		template := mustTemplate(t, c.template)
		ev := decode(t, newDecoder(t, c.template, standard(typeText)), "1", "t", "p", c.aggregate, nil, nil, nil)
		_, refusal := (&Writer{Template: template}).insert(t.Context(), []Draft{{Topic: "t", Payload: []byte("{}"), AggregateID: c.aggregate}},
			func([]statement) error { return nil })
		var accepted bool
		err := conn.QueryRow(t.Context(), "SELECT "+CheckSQL(types, CheckOptions{Layout: Layout{Subject: template}})+
			" FROM (VALUES ('1', 't', 'p', $1::text)) AS r (id, topic, payload, aggregate_id)", c.aggregate).Scan(&accepted)
		if err != nil {
			t.Fatal(err)
		}
		if why := reason(t, &ev); (why == "") != c.want || (refusal == nil) != c.want || accepted != c.want {
			t.Errorf("%+v: decoder %q, writer %v, constraint %t", c, why, refusal, accepted)
		}
	}
}
