package servers

import (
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
