package clients

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
)

// retryAfter is longer than the packages' pause between two attempts.
const retryAfter = 3 * time.Second

// courier is an API with a limiter that also counts refused calls. It refuses its first call, and each call that comes
// too soon after a refusal. It is safe for concurrent use.
type courier struct {
	mu        sync.Mutex
	refusedAt time.Time
	calls     []string
}

func (c *courier) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	id := strings.TrimPrefix(r.URL.Path, "/")
	if len(c.calls) > 0 && time.Since(c.refusedAt) >= retryAfter {
		c.calls = append(c.calls, "booked "+id)
		return
	}
	c.calls = append(c.calls, "refused "+id)
	c.refusedAt = time.Now()
	w.Header().Set("Retry-After", strconv.Itoa(int(retryAfter.Seconds())))
	w.WriteHeader(http.StatusTooManyRequests)
}

func (c *courier) record() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.calls)
}

// Without the recipe, the attempts of each second would keep the limit exceeded for ever.
func TestRecipeWaitsForAnAPI(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, c := range map[string]struct {
		build       func(testing.TB, ...string) program
		file, words string
	}{
		"Python":     {python, "testdata/courier.py", "book_courier"},
		"TypeScript": {typescript, "testdata/courier.mts", "bookCourier"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			recipe := reference.BlockWith(t, reference.ManualPage(t, "python-typescript.md"), c.words)
			harness.Says(t, c.file, withSingleBlanks(read(t, c.file)), withSingleBlanks(recipe))
			waitsForTheCourier(newSite(t, c.build(t, c.file)))
		})
	}
}

func withSingleBlanks(code string) string { return strings.Join(strings.Fields(code), " ") }

// The second replica must not try the event while the first one sleeps.
func waitsForTheCourier(s *site) {
	api := &courier{}
	server := httptest.NewServer(api)
	defer server.Close()
	for range 2 {
		s.awaitLog(s.replica("COURIER_URL="+server.URL), "is ready")
	}
	s.publish("a", "b")
	s.expectEffects("a", "b")
	want := []string{"refused a", "booked a", "booked b"}
	if got := api.record(); !slices.Equal(got, want) {
		s.T.Errorf("the API's calls are %q, want %q", got, want)
	}
}
