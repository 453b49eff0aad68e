package setups

import "strings"

// CarefulSettingsSQL gives Role the limits and conventions that an administrator may give to every role. It needs a
// superuser. The lock_timeout is far below a usual one, because a test's transactions and migrations are short.
func CarefulSettingsSQL() string {
	const alter = "ALTER ROLE " + Role + " SET "
	settings := []string{
		"lock_timeout = '10ms'", "statement_timeout = '10s'",
		"idle_in_transaction_session_timeout = '30s'", "idle_session_timeout = '1min'",
		"temp_file_limit = '10MB'", "work_mem = '1MB'",
		"default_transaction_isolation = serializable", "search_path = ''", "row_security = off",
		"DateStyle = 'SQL, DMY'", "IntervalStyle = iso_8601", "TimeZone = 'Europe/Berlin'",
	}
	const from17 = "DO $$BEGIN IF current_setting('server_version_num')::int >= 170000 THEN " +
		alter + "transaction_timeout = '20s'; END IF; END$$;"
	return alter + strings.Join(settings, "; "+alter) + "; " + from17
}
