// Package environment tests relay in what a team already has. Its files begin with:
//
//	tables                                   other programs' tables; orderedids changes a table's ids
//	many_tables, served_tables, children     several tables in one slot
//	renames                                  a table or a column that gets another name, and relay's advice then
//	versions, postgres14, nats_versions      other versions of both servers
//	nats_accounts, nats_storage              accounts and limits of NATS
//	aurora, providers, pooler, loadbalancer  managed servers, and proxies in front of them
//	role_settings, logins, neighbours        the role's settings and logins, and strangers in the database
//	connection_limits                        a role with few connections
//	replica                                  a consumer that reads from a standby
//
// newTour runs every command on an unusual server or behind a proxy.
package environment
