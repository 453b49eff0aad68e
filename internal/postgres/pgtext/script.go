package pgtext

import (
	"cmp"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// setting is a parameter of the server with its value, which needs no escaping. An empty value stands for the default.
type setting struct{ name, value string }

var statement = regexp.MustCompile(`^(?:SET (\w+) = '?([\w/ ]+)'?|RESET (\w+))$`)

// parseScript returns the settings of a script for [Apply], without those that the server's version lacks.
func parseScript(script string, version int) (list []setting, err error) {
	for text := range strings.SplitSeq(script, ";") {
		text = strings.TrimSpace(text)
		if text == "" {
			continue
		}
		match := statement.FindStringSubmatch(text)
		if match == nil {
			return nil, fmt.Errorf("%q is neither SET nor RESET of a plain value", text)
		}
		setName := match[1]
		value := match[2] // empty for RESET
		resetName := match[3]
		s := setting{name: cmp.Or(setName, resetName), value: value}
		serverLacks := s.name == "transaction_timeout" && version < 17
		if !serverLacks {
			list = append(list, s)
		}
	}
	return list, nil
}

func majorVersion(conn *pgconn.PgConn) int {
	reported := conn.ParameterStatus("server_version") // such as 17.2 (Debian 17.2-1), or 19beta1
	rest := strings.TrimLeft(reported, "0123456789")
	major, _ := strconv.Atoi(strings.TrimSuffix(reported, rest)) // 0 leaves out what only new versions have
	return major
}

// sql returns the value as a literal, or else orDefault.
func (s setting) sql(orDefault string) string {
	if s.value == "" {
		return orDefault
	}
	return "'" + s.value + "'"
}

// setLocal returns a statement for each setting. They take no snapshot, so BEGIN can still choose the isolation level.
func setLocal(list []setting) string {
	var sql strings.Builder
	for _, s := range list {
		sql.WriteString("SET LOCAL " + s.name + " = " + s.sql("DEFAULT") + ";")
	}
	return sql.String()
}

// selectSetConfig returns one statement for all settings.
func selectSetConfig(list []setting, local bool) string {
	calls := make([]string, len(list))
	for i, s := range list {
		calls[i] = fmt.Sprintf("pg_catalog.set_config('%s', %s, %t)", s.name, s.sql("NULL"), local)
	}
	return "SELECT " + strings.Join(calls, ", ")
}
