package slot

import (
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
)

// The configuration of a connection from pgx.Connect2 or pgxpool.New2 has no address, and cannot open another one.
func TestInspectOnAConnectionOfConnect2(t *testing.T) {
	t.Parallel()
	b := newSlotDatabase(t)
	role := sandbox.Name(t)
	b.exec(`CREATE ROLE `+role+` REPLICATION`, `REVOKE EXECUTE ON FUNCTION pg_control_system() FROM PUBLIC`)
	conn, err := pgx.Connect2(b.ctx(), b.cc.ConnString()+"&options=-crole%3D"+role, pgx.ConnectOptions2{})
	b.must(err)
	defer conn.Close(b.ctx())
	state, err := Inspect(b.ctx(), conn, b.cfg)
	b.must(err)
	if want := b.inspect().Where; state.Where != want {
		t.Errorf("the server is %q, want %q", state.Where, want)
	}
	if _, err := IdentifySystem(b.ctx(), &conn.Config().Config); err == nil {
		t.Error("IdentifySystem has accepted a configuration without an address")
	}
}
