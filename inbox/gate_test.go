package inbox

import (
	"testing"
	"testing/synctest"
	"time"
)

// Work waits for conflicting work only, and no longer than until that is as old as the patience.
func TestGate(t *testing.T) {
	t.Parallel()
	of := func(aggregate string) *pass {
		return &pass{events: []*delivery{{Message: Message{AggregateID: aggregate}}}}
	}
	for name, c := range map[string]struct {
		hung, next func() *pass
		waits      time.Duration
	}{
		"two events":                   {func() *pass { return of("a") }, func() *pass { return of("b") }, 0},
		"a retry of another":           {func() *pass { return of("a") }, func() *pass { return &pass{retried: "b"} }, 0},
		"a retry of the same":          {func() *pass { return of("a") }, func() *pass { return &pass{retried: "a"} }, time.Minute},
		"an event behind its retry":    {func() *pass { return &pass{retried: "a"} }, func() *pass { return of("a") }, time.Minute},
		"a deadly one":                 {func() *pass { return of("a") }, func() *pass { return &pass{alone: true} }, time.Minute},
		"an event behind a deadly one": {func() *pass { return &pass{alone: true} }, func() *pass { return of("a") }, time.Minute},
	} {
		synctest.Test(t, func(t *testing.T) {
			g, began := newGate(time.Minute), time.Now()
			g.enter(c.hung())
			g.enter(c.next())()
			g.enter(c.next())()
			if waited := time.Since(began); waited != c.waits {
				t.Errorf("%s: waited %s", name, waited)
			}
		})
	}
}

// Work waits for each conflict ahead of it, also for one that is still waiting itself, and for no longer than that.
func TestGateWaitsForAllThatIsAhead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, began := newGate(time.Hour), time.Now()
		work := func(p *pass, takes time.Duration) {
			go func() {
				defer g.enter(p)()
				wait(nil, takes)
			}()
			synctest.Wait()
		}
		work(&pass{}, time.Second)
		work(&pass{}, time.Minute)
		work(&pass{}, 0)
		work(&pass{alone: true}, time.Minute)
		g.enter(&pass{})()
		if waited := time.Since(began); waited != 2*time.Minute {
			t.Errorf("waited %s", waited)
		}
	})
}
