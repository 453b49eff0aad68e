package dburl

import (
	"errors"
	"strings"
	"testing"
)

// The rest of such a password would become the database's name, which logs and errors show.
func TestUnencodedSlashInAPassword(t *testing.T) {
	for _, password := range []string{"/hunter2", "7/hunter2", "a@b/hunter2", "7/hunter2?k=v", "/hunter2?k=v&l=", "a@b/hunter2?k=v"} {
		if config, err := Parse("postgres://u:" + password + "@db:5432/shop"); err == nil {
			t.Errorf("%s: accepted, with database %q", password, config.Database)
		} else if !errors.Is(err, errSyntax) {
			t.Errorf("%s: %v", password, err)
		}
	}
	for path, want := range map[string]string{
		"a@b": "a@b", "a%40b/c": "a@b/c", "shop?password=a@b:1/c": "shop", "shop?app.url=a%40b/c&app.mail=a@b": "shop",
	} {
		if config, err := Parse("postgres://db:5432/" + path); err != nil || config.Database != want {
			t.Errorf("%s: want database %q: %v", path, want, err)
		}
	}
}

// After an empty value or a wrong separator, the password becomes part of a name, which logs and errors show.
func TestPasswordInAnotherValue(t *testing.T) {
	for _, text := range []string{
		"host=db user= password=hunter2 dbname=shop", "host=db dbname= password=hunter2", "postgres://db/shop&password=hunter2",
		"postgres://db/shop;user=u;password=hunter2", "jdbc:postgresql://db/shop?user=u;PWD=hunter2",
		"host=db sslmode=verify-full sslrootcert= password=hunter2", "host=db passfile= password=hunter2",
	} {
		if _, err := Parse(text); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v", text, err)
		}
	}
}
