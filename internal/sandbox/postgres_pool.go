package sandbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strconv"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
)

// pool spreads parallel tests over several servers. Tests on one server slow each other down, even in separate databases:
// every walsender decodes all WAL, and a new slot waits for all running transactions. It is safe for concurrent use.
type pool struct {
	mu      sync.Mutex
	size    int // the limit on servers; 0 means 1
	servers []*pooled
	byTest  map[string]*pooled
}

type pooled struct {
	get   func() (*Postgres, error) // the first call starts the server
	tests int
}

// assign returns the server of t or of its nearest parent, or else gives t the one with the fewest tests.
func (p *pool) assign(t testing.TB) *pooled {
	t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	for name := t.Name(); name != "."; name = path.Dir(name) {
		if s := p.byTest[name]; s != nil {
			return s
		}
	}
	if len(p.servers) < max(p.size, 1) && !slices.ContainsFunc(p.servers, func(s *pooled) bool { return s.tests == 0 }) {
		p.servers = append(p.servers, &pooled{get: sync.OnceValues(startPooled)})
	}
	s := slices.MinFunc(p.servers, func(a, b *pooled) int { return cmp.Compare(a.tests, b.tests) })
	if p.byTest == nil {
		p.byTest = map[string]*pooled{}
	}
	p.byTest[t.Name()] = s
	s.tests++
	t.Cleanup(func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.byTest, t.Name())
		s.tests--
	})
	return s
}

func startPooled() (*Postgres, error) {
	major, err := strconv.Atoi(cmp.Or(os.Getenv(majorEnv), "0"))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", majorEnv, err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), downloadLimit)
	defer cancel()
	pg, err := StartPostgres(ctx, PostgresConfig{Major: major})
	if err != nil {
		return nil, err
	}
	pg.idle = make(chan *pgx.Conn, parallelTests())
	return pg, nil
}

func (p *pool) close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	var errs []error
	for _, s := range p.servers {
		if pg, err := s.get(); err == nil { // a failed start was reported to its test
			errs = append(errs, pg.Close())
		}
	}
	return errors.Join(errs...)
}
