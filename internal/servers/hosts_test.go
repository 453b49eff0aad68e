package servers

import "testing"

// A Go program that calls balance.Heal can set only DatabaseURL.
func TestOtherHostsNeedsOnlyTheURL(t *testing.T) {
	t.Parallel()
	s, hosts := twoHosts(t)
	s.Database = nil
	conn, err := s.Connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	others, err := s.OtherHosts(t.Context(), conn)
	if err != nil || len(others) != 1 || others[0].Address != hosts[1].Addr() {
		t.Errorf("the other hosts are %+v, want only %s: %v", others, hosts[1].Addr(), err)
	}
}
