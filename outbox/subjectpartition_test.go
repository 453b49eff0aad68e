package outbox

import (
	"errors"
	"fmt"
	"hash/fnv"
	"strings"
	"testing"
)

// The partition is the documented hash of the aggregate id, or of the id. A column named partition stays a column.
func TestDecoder_Partition(t *testing.T) {
	t.Parallel()
	d := newDecoder(t, "o.{partition:16}.{partition}", append(standard(typeText), column{"partition", typeText}))
	for _, c := range []struct {
		aggregate any
		key       string
	}{{"order-1", "order-1"}, {"größe. 2", "größe. 2"}, {nil, "the-id"}} {
		h := fnv.New32a()
		_, _ = h.Write([]byte(c.key))
		ev := decode(t, d, "the-id", "t", "p", c.aggregate, nil, nil, nil, "eu")
		if want := fmt.Sprintf("o.%d.eu", h.Sum32()%16); ev.Subject != want {
			t.Errorf("%v: %s, want %s", c.aggregate, ev.Subject, want)
		}
	}
	for _, text := range []string{"o.{partition:0}", "o.{partition:x}", "o.{partition:1025}"} {
		if _, err := ParseTemplate(text); !errors.Is(err, ErrTemplate) || !strings.Contains(err.Error(), "number of partitions") {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestPartitionFilters(t *testing.T) {
	t.Parallel()
	for template, want := range map[string]string{
		"o.{partition:2}":                  "o.0 o.1",
		"o.{partition:2}.{topic}.x":        "o.0.> o.1.>",
		"o.t-{tenant}.{partition:2}.order": "o.*.0.order o.*.1.order",
		"o.{partition:1}.order.>":          "o.0.order.>",
		"o.{topic}.{partition:2}":          "",
		"o.p{partition:2}":                 "",
		"o.{partition}":                    "",
		"o..{partition:2}":                 "",
	} {
		got, err := PartitionFilters(template)
		if strings.Join(got, " ") != want || errors.Is(err, ErrTemplate) != (want == "") {
			t.Errorf("%s: %q, %v", template, got, err)
		}
	}
}
