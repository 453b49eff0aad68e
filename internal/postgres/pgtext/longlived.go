package pgtext

import "github.com/jackc/pgx/v5/pgconn"

const longLivedKey = "relay.long-lived"

// MarkLongLived notes that a connection stays open for many inspections, so that preparing their statement pays off.
// The connection must not be [Pooled].
func MarkLongLived(conn *pgconn.PgConn) { conn.CustomData()[longLivedKey] = true }

// LongLived reports whether [MarkLongLived] was called for a connection.
func LongLived(conn *pgconn.PgConn) bool {
	_, marked := conn.CustomData()[longLivedKey]
	return marked
}
