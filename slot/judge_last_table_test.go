package slot

import (
	"slices"
	"testing"

	"github.com/relay/relay/finding"
)

// A relay must not lead while the slot passes rows of a table without sending them whole, although only its last table
// is at fault. It goes on only without a table of which the slot sends nothing.
func TestLastTableStopsTheRelay(t *testing.T) {
	t.Parallel()
	b := newSlotDatabase(t)
	b.exec(`CREATE TABLE second (LIKE outbox)`)
	b = b.withTables("outbox", "second")
	b.create()
	alter := `ALTER PUBLICATION ` + b.cfg.Publication
	for _, c := range []struct {
		change string
		code   finding.Code
		bears  bool
	}{
		{`ALTER TABLE second DROP payload`, finding.ColumnMissing, false},
		{`ALTER TABLE second ALTER id TYPE bigint USING 1`, finding.IDNotUUID, false},
		{`ALTER TABLE second RENAME TO renamed`, finding.TableMissing, false},
		{
			`CREATE TABLE a () INHERITS (second); CREATE TABLE b () INHERITS (a);` + alter + ` ADD TABLE ONLY a`,
			finding.ChildNotPublished, false,
		},
		{alter + ` SET TABLE outbox; ALTER TABLE second SET UNLOGGED`, finding.TableUnfit, false},
		{`DROP TABLE second`, finding.TableMissing, true},
		{alter + ` DROP TABLE second`, finding.TableNotPublished, true},
		{alter + ` DROP TABLE outbox, second`, finding.TableNotPublished, false},
	} {
		b.exec(`BEGIN`, c.change)
		s := b.inspect()
		b.exec(`ROLLBACK`)
		found := s.Findings(b.cfg)
		failure := "!" + string(c.code)
		stops := slices.Contains(codes(s.Bearable(b.cfg, found)), failure)
		if !slices.Contains(codes(found), failure) || stops == c.bears {
			t.Errorf("%s: findings %q; the relay stops: %t", c.change, codes(found), stops)
		}
	}
}
