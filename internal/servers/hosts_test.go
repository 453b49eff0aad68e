package servers

import (
	"context"
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

// A Go program that calls balance.Heal can set only DatabaseURL.
func TestOtherHostsNeedsOnlyTheURL(t *testing.T) {
	t.Parallel()
	s, _ := twoHosts(t)
	s.Database = nil
	conn, err := s.Connect(sandbox.Patient(t))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	others, err := s.OtherHosts(t.Context(), conn)
	own := addresses(conn.Config())[0].String() // the second host, if the first was slow to answer
	if err != nil || len(others) != 1 || others[0].Address == own {
		t.Errorf("the hosts other than %s are %+v: %v", own, others, err)
	}
}

// The limit for the logins passes while the other host works on its inspection.
func TestHostThatHasAcceptedTheLoginMayAnswerLater(t *testing.T) {
	t.Parallel()
	s, hosts := twoHosts(t)
	s = withSlot(t, s)
	conn, err := s.Connect(sandbox.Patient(t))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	login, endLogins := context.WithCancel(t.Context())
	defer endLogins()
	for _, host := range hosts {
		host.OnPg(func(m sandbox.PgMessage) sandbox.Action {
			if m.ToServer && m.Type == 'P' { // Parse: a login sends only simple queries
				endLogins()
			}
			return sandbox.Forward
		})
	}
	others, err := OtherHostsWithin(t.Context(), login, s, conn)
	if err != nil || login.Err() == nil {
		t.Fatalf("no inspection has begun: %v", err)
	}
	if len(others) != 1 || !others[0].Writable {
		t.Errorf("the other hosts are %+v", others)
	}
}
