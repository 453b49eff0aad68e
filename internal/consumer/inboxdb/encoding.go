package inboxdb

import (
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

// A session's settings decide how text and times are encoded on the wire. The inbox depends on as few as it can.

// ErrUnfitSession means that a session has settings with which waiting is of no use.
var ErrUnfitSession = errors.New("the database session is unfit for the inbox")

// checkSession refuses the settings with which waiting is of no use. pgx always sends UTF-8, so PostgreSQL would store
// garbled text if it expected another encoding. And in the simple protocol, pgx refuses to quote an argument unless
// strings conform to the standard.
func checkSession(conn *pgx.Conn) error {
	setting := conn.PgConn().ParameterStatus
	if encoding := setting("client_encoding"); encoding != "UTF8" {
		return fmt.Errorf("%w: its encoding is %s, so set client_encoding=UTF8 in the database URL", ErrUnfitSession, encoding)
	}
	simple := conn.Config().DefaultQueryExecMode == pgx.QueryExecModeSimpleProtocol
	if simple && setting("standard_conforming_strings") != "on" {
		return fmt.Errorf("%w: the simple protocol needs standard_conforming_strings, so set default_query_exec_mode=exec in the database URL",
			ErrUnfitSession)
	}
	return nil
}

// In the modes exec and simple_protocol, PostgreSQL sends a time as text in the session's DateStyle, and pgx reads only
// the style ISO. That setting belongs to the handlers. So the inbox selects a time as microseconds since 1970, by
// putting it between MicrosOf and MicrosEnd, and scans it with IntoTime. A time as an argument works in every style.
const (
	MicrosOf  = `(extract(epoch FROM `
	MicrosEnd = `) * 1000000)::bigint`
)

// IntoTime returns a destination for Scan that stores microseconds since 1970 in t. NULL becomes the zero time.
func IntoTime(t *time.Time) sql.Scanner { return (*microsScanner)(t) }

type microsScanner time.Time

func (m *microsScanner) Scan(column any) error {
	switch micros := column.(type) {
	case nil:
		*m = microsScanner{}
	case int64:
		*m = microsScanner(time.UnixMicro(micros))
	default:
		return fmt.Errorf("want a time in microseconds, got a %T", column)
	}
	return nil
}
