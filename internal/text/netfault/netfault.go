// Package netfault recognises network errors that look like a wrong address, but have another cause. The advice for
// PostgreSQL and for NATS shares it.
//
// # Tests
//
// Its tests are in other packages:
//
//	go test ./slot ./stream
package netfault

import (
	"errors"
	"net"
)

// DNSOutageFix is the fix for an error of which [IsDNSOutage] is true.
const DNSOutageFix = "check this machine's DNS servers: the host's name may well be right"

// IsDNSOutage reports whether a lookup has failed without the answer that the host does not exist.
func IsDNSOutage(err error) bool {
	dns, ok := errors.AsType[*net.DNSError](err)
	return ok && !dns.IsNotFound
}

// IsTLSAlert reports whether the server has ended a TLS session with an alert, for example because it rejects the
// client's certificate. Package tls exports no type for that, and marks it by the operation.
func IsTLSAlert(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "remote error"
}
