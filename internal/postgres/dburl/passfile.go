package dburl

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/jackc/pgpassfile"
	"github.com/jackc/pgservicefile"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/text/typed"
)

// Password returns the password for config.Host and config.Port: the explicit one, or else that of the passfile. config
// comes from Parse.
func Password(config *pgx.ConnConfig) string {
	password, _ := lookUp(config)
	return password
}

// PassfileAdvice says where the password of a refused login came from, or why there was none; "" if that is evident.
func PassfileAdvice(config *pgx.ConnConfig) string {
	if password, advice := lookUp(config); password == config.Password { // else a callback has set it
		return advice
	}
	return ""
}

// lookUp returns the password for a configuration's host: the explicit one, or else that of the passfile. advice is
// what to tell a person whose login is refused, and may be empty.
func lookUp(config *pgx.ConnConfig) (password, advice string) {
	s, _ := split(config.ConnString()) // Parse wrote it
	if s.hasPassword() {
		if stray := typed.Stray(config.Password); stray != "" {
			advice = "the password " + stray + ", and is sent as it is"
		}
		return config.Password, advice
	}
	named := s.setting("passfile", "PGPASSFILE")
	path := cmp.Or(named, inHome(".pgpass"))
	text, err := typed.ReadLines(path)
	if named == "" && errors.Is(err, fs.ErrNotExist) {
		return config.Password, "" // on Windows pgx has looked elsewhere
	}
	if err != nil {
		return "", "cannot use the passfile: " + err.Error()
	}
	return searchPassfile(text, path, config)
}

// searchPassfile returns the password that a passfile has for a configuration's host, and the advice of lookUp. text is
// the content of the file at path.
func searchPassfile(text []byte, path string, config *pgx.ConnConfig) (password, advice string) {
	file, err := pgpassfile.ParsePassfile(bytes.NewReader(text))
	if err != nil {
		return "", "cannot use the passfile: " + err.Error()
	}
	host := config.Host
	port := strconv.Itoa(int(config.Port))
	database := cmp.Or(config.Database, config.User)
	if strings.HasPrefix(host, "/") {
		host = "localhost"
	}
	// The two searches differ only if no database is named: the server then takes the user's name for it.
	password = cmp.Or(file.FindPassword(host, port, config.Database, config.User), file.FindPassword(host, port, database, config.User))
	if password == "" {
		return "", fmt.Sprintf(`no line of the passfile %s matches %s:%s:%s:%s; a colon in a password is written \:`,
			path, host, port, database, config.User)
	}
	return password, "the password came from the passfile " + path
}

// setting resolves a parameter as libpq does: from the string, the service file, or the variable.
func (s source) setting(key, variable string) string {
	if value, given := s.get(key); given {
		return value
	}
	if name, path := s.service(); name != "" {
		// pgx reports a faulty file.
		if file, err := pgservicefile.ReadServicefile(path); err == nil {
			if service, err := file.GetService(name); err == nil && service.Settings[key] != "" {
				return service.Settings[key]
			}
		}
	}
	return os.Getenv(variable)
}

func inHome(name string) string {
	home, err := os.UserHomeDir()
	if err != nil {
		return ""
	}
	return filepath.Join(home, name)
}
