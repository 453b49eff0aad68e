package outbox

import (
	"errors"
	"strings"
	"testing"
)

// A handler that passes all headers of a consumed message on to its follow-up event also copies relay's own.
func TestErrorForACopiedHeaderSaysWhatToWrite(t *testing.T) {
	t.Parallel()
	insert := func(headers Carrier) error {
		draft := Draft{Topic: "t", Payload: []byte(`{}`), Headers: headers}
		_, err := (&Writer{}).insert(t.Context(), []Draft{draft}, func([]statement) error { return nil })
		return err
	}
	const advice = `outbox.Carrier{"Correlation-Id": m.Header.Get("Correlation-Id")}`
	for _, name := range []string{HeaderMsgID, HeaderPosition, "relay-id"} {
		err := insert(Carrier{name: "1", "Correlation-Id": "c"})
		if _, poison := errors.AsType[*PoisonError](err); !poison || !strings.Contains(err.Error(), advice) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if err := insert(Carrier{"Correlation-Id": "c"}); err != nil {
		t.Error(err)
	}
	if err := insert(Carrier{"a b": "c"}); err == nil || strings.Contains(err.Error(), advice) {
		t.Errorf("another fault: %v", err)
	}
}
