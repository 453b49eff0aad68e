package inbox

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// relay's commands accept these forms. Package inboxdb tests the others.
func TestServeRefusesAURLThatPgxWouldMisread(t *testing.T) {
	t.Parallel()
	neverConnect := func(c *pgxpool.Config) {
		c.BeforeConnect = func(context.Context, *pgx.ConnConfig) error { return errors.New("Serve tries to connect") }
	}
	for _, url := range []string{
		`"postgres://u:hunter2@db/shop?sslmode=require"`,
		"jdbc:postgresql://db/shop?user=u&password=hunter2",
		"Host=db;Username=u;Password=hunter2",
		"Server = db ; User Id = u ; PWD = hunter2",
	} {
		log := &logBuffer{}
		err := Serve(t.Context(), Service{
			Name: "shipping", DatabaseURL: url, NATSURL: "not a URL[", Handle: effect,
			ConfigurePool: neverConnect, Config: Config{Log: log.logger()},
		})
		if !errors.Is(err, ErrConfig) || strings.Contains(err.Error()+log.String(), "hunter2") {
			t.Errorf("%s: %v\n%s", url, err, log)
		}
	}
}

// The pool does not connect until it is used.
func TestConfigurePoolCanCorrectTheURL(t *testing.T) {
	t.Parallel()
	for url, configure := range map[string]func(*pgxpool.Config){
		"host=db hostaddr=192.0.2.1": func(c *pgxpool.Config) { delete(c.ConnConfig.RuntimeParams, "hostaddr") },
		"host=u@db sslmode=disable":  func(c *pgxpool.Config) { c.ConnConfig.Host = "db" },
		"host=db":                    func(c *pgxpool.Config) { c.ConnConfig.Host = "for@a-dialer" },
	} {
		pool, err := Service{Name: "shipping", DatabaseURL: url, ConfigurePool: configure}.openPool(t.Context(), func(error) {})
		if err != nil {
			t.Errorf("%s: %v", url, err)
			continue
		}
		pool.Close()
	}
}
