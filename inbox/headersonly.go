package inbox

import (
	"fmt"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// checkHeadersOnly reports whether the program wants a consumer's messages without their payloads, and refuses a
// consumer that would drop them unasked. The caller of Run has handed the consumer over as it is, which counts as
// asking.
func (s *service) checkHeadersOnly(info *jetstream.ConsumerInfo) (asked bool, err error) {
	dropsPayloads := info.Config.HeadersOnly
	underServe := s.served != nil
	if underServe && s.served.headersOnly { // set in ConfigureConsumer
		return true, nil
	}
	if !dropsPayloads {
		return false, nil
	}
	if underServe {
		return false, headersOnlyError(info.Stream, info.Name)
	}
	s.Log.Warn("the JetStream consumer has headers_only, so the handler gets no payloads", "durable", info.Name)
	return true, nil
}

// lacksPayload reports whether JetStream has replaced the payload by its size. Anybody can turn that on while the
// service runs, so each delivery is checked.
func (d *delivery) lacksPayload() bool {
	return len(d.Data) == 0 && d.Header.Get(nats.MsgSize) != ""
}

func headersOnlyError(stream, durable string) error {
	return fmt.Errorf("consumer %q of stream %q: it delivers no payloads (headers_only), which this program has not asked for: "+
		"turn that off with nats consumer edit: %w", durable, stream, ErrConsumer)
}
