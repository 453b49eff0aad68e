package slot

import (
	"encoding/json"
	"errors"

	"github.com/jackc/pglogrepl"
)

// String returns the record as the comment has it.
func (m Mark) String() string {
	text, err := json.Marshal(m)
	if err != nil {
		panic(err) // strings and times can always be encoded
	}
	return recordPrefix + string(text)
}

// later has the parts of the record that this version does not know. A later version wrote them, and may lead again
// after this one: so every change of the record keeps them.
type later map[string]json.RawMessage

// read keeps the keys of a JSON object that are not among the known ones.
func (l *later) read(text []byte, known ...string) error {
	err := json.Unmarshal(text, l)
	for _, key := range known {
		delete(*l, key)
	}
	return err
}

// and returns the JSON object with these parts before the known ones.
func (l later) and(known []byte, err error) ([]byte, error) {
	if len(l) == 0 || err != nil {
		return known, err
	}
	text, err := json.Marshal(l)
	return append(append(text[:len(text)-1], ','), known[1:]...), err // {a} and {b} give {a,b}
}

// UnmarshalJSON reads a record of any version.
func (m *Mark) UnmarshalJSON(text []byte) error {
	type known Mark
	return errors.Join(json.Unmarshal(text, (*known)(m)), m.later.read(text, "revision", "tables", "slots", "serves", "released", "ledgers", "losses", "parked", "reused"))
}

// MarshalJSON writes the record.
func (m Mark) MarshalJSON() ([]byte, error) {
	type known Mark
	return m.later.and(json.Marshal(known(m)))
}

// UnmarshalJSON reads a begin of any version.
func (b *Begin) UnmarshalJSON(text []byte) error {
	type known Begin
	return errors.Join(json.Unmarshal(text, (*known)(b)),
		b.later.read(text, "lsn", "timeline", "at", "stream", "gap", "reason", "settled", "start", "start_publication",
			"released", "gap_from", "dropped", "identity", "promotion", "seen"))
}

// MarshalJSON writes the begin.
func (b Begin) MarshalJSON() ([]byte, error) {
	type known Begin
	return b.later.and(json.Marshal(known(b)))
}

// JSONLSN is an LSN that is written into JSON as PostgreSQL writes it: "0/16B3748".
type JSONLSN pglogrepl.LSN

// UnmarshalText reads an LSN.
func (l *JSONLSN) UnmarshalText(text []byte) error {
	lsn, err := pglogrepl.ParseLSN(string(text))
	*l = JSONLSN(lsn)
	return err
}

// MarshalText writes the LSN.
func (l JSONLSN) MarshalText() ([]byte, error) { return []byte(pglogrepl.LSN(l).String()), nil }
