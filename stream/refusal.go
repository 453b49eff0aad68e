package stream

import (
	"errors"

	"github.com/nats-io/nats.go/jetstream"
)

// reportRefusal calls r.OnRefusal if the server has refused the temporary consumer of a scan. err is that consumer's
// failure, and before was the connection's last error when the scan began.
func (r *Reader) reportRefusal(err, before error) {
	if r.OnRefusal == nil {
		return
	}
	if refusal, answered := errors.AsType[*jetstream.APIError](err); answered {
		err = &APIError{Code: refusal.Code, ErrCode: int(refusal.ErrorCode), Description: refusal.Description}
	}
	if errors.Is(err, errScanStalled) { // a consumer also stalls if this user may not ask it for messages
		err = refusedSince(r.Conn, before)
	}
	if isRefusal(err) {
		r.OnRefusal(err)
	}
}
