package app

import (
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/servers"
)

// readDatabase parses the database URL, for which the PG* variables supply the defaults. After a complaint it returns
// nil.
func (s *sharedSettings) readDatabase(r *reader) *pgx.ConnConfig {
	config, err := servers.ParseDatabase(r.text(s.databaseURL))
	if err == nil {
		return config
	}
	fromFlag := len(s.databaseURL.given) > 0
	fromVariable := r.sources[s.databaseURL.name] != "--database-url" // without a variable, the source is the flag
	if fromFlag || fromVariable {
		r.wrong(s.databaseURL, "", err.Error())
	} else {
		r.complain(complaint{text: "the PG* variables do not describe a connection: " + err.Error()})
	}
	return nil
}
