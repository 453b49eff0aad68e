package app

import (
	"errors"

	"github.com/relay/relay/stream"
)

// readNATS returns the settings of the connection to NATS. It reports each mistake under the flag or variable that the
// value came from.
func (s *sharedSettings) readNATS(r *reader) stream.ConnConfig {
	cfg := stream.ConnConfig{
		Creds: r.text(s.natsCreds), Nkey: r.text(s.natsNkey), User: r.text(s.natsUser),
		Password: r.text(s.natsPassword), Token: r.text(s.natsToken), Context: r.text(s.natsContext),
		PasswordFile: r.text(s.natsPasswordFile), TokenFile: r.text(s.natsTokenFile),
		TLSCA: r.text(s.natsCA), TLSCert: r.text(s.natsCert), TLSKey: r.text(s.natsKey),
		TLSFirst: r.flag(s.natsTLSFirst), InboxPrefix: r.text(s.natsInboxPrefix), JSDomain: r.text(s.jsDomain),
		JSAPIPrefix: r.text(s.jsAPIPrefix),
	}
	if urls, given := r.raw(s.natsURL); given { // the default must not override the URL of a context
		cfg.URL = urls[len(urls)-1]
	}
	resolved, err := cfg.Resolve()
	for _, err := range unjoin(err) {
		fault, ok := errors.AsType[*stream.ConfigError](err)
		if !ok {
			continue
		}
		source, ok := r.sources[fault.Key]
		if !ok {
			source = "--" + fault.Key
		}
		r.complain(complaint{key: source, value: fault.Value, text: fault.Reason})
	}
	return resolved
}
