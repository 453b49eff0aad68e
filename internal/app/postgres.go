package app

import (
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/servers"
)

// readDatabase parses the database URL, for which the PG* variables supply the defaults. After a complaint it returns
// nil.
func (s *sharedSettings) readDatabase(r *reader) *pgx.ConnConfig {
	config, err := servers.ParseDatabase(r.text(s.databaseURL))
	if err != nil {
		// A setting that no variable has given has its flag as the source, even if that is absent, too.
		noURL := r.sources[s.databaseURL.name] == "--database-url" && len(s.databaseURL.given) == 0
		if noURL {
			r.complain(complaint{text: "the PG* variables do not describe a connection: " + err.Error()})
			return nil
		}
		r.wrong(s.databaseURL, "", err.Error())
		return nil
	}
	return config
}
