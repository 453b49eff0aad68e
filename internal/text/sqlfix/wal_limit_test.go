package sqlfix

import "testing"

func TestHigherWALLimit(t *testing.T) {
	t.Parallel()
	megabytes := func(n int64) *int64 { return new(n << 20) }
	for name, test := range map[string]struct {
		retained, safe *int64
		want           string
	}{
		"below a limit of 20 GB":        {megabytes(18 << 10), megabytes(2 << 10), "40GB"},
		"the sum is a segment more":     {megabytes(18 << 10), megabytes(2<<10 + 16), "40GB"},
		"beyond the limit":              {megabytes(50 << 10), megabytes(-30 << 10), "100GB"},
		"beyond it, without a figure":   {megabytes(50 << 10), nil, "100GB"},
		"a tiny limit":                  {megabytes(1), megabytes(1), "1GB"},
		"rounding down still raises":    {megabytes(700), megabytes(60), "1GB"},
		"the retained WAL is not known": {nil, nil, "TWICE_THE_PRESENT_SIZE"},
	} {
		if got := HigherWALLimit(test.retained, test.safe); got != test.want {
			t.Errorf("%s: got %s, want %s", name, got, test.want)
		}
	}
}
