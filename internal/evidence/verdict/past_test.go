package verdict

import "testing"

func TestNeverServed(t *testing.T) {
	for name, c := range map[string]struct {
		Traces
		want bool
	}{
		"before the first set-up":           {Traces{WholeStream: true}, true},
		"a poller has filled the stream":    {Traces{WholeStream: true, Publication: true, Messages: true}, true},
		"the stream may have been emptied":  {Traces{WholeStream: true, Publication: true}, false},
		"only a part of it was read":        {Traces{}, false},
		"it has a message of the slot":      {Traces{WholeStream: true, Messages: true, OwnMessage: true}, false},
		"the slot exists":                   {Traces{WholeStream: true, Slot: true}, false},
		"only the ledger is left of it all": {Traces{WholeStream: true, Ledger: true}, false},
	} {
		if got := c.NeverServed(); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}

func TestHolesFromBeforeReceipts(t *testing.T) {
	for name, c := range map[string]struct {
		hole, unrecorded uint64
		olderSlot, want  bool
	}{
		"before the first receipt":  {10, 10, false, true},
		"a receipt was lost":        {11, 10, false, false},
		"during an upgrade":         {11, 10, true, true},
		"after that was dealt with": {11, 0, true, false},
	} {
		if got := PredatesReceipts(c.hole, c.unrecorded, c.olderSlot); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}
