package careless

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

var (
	onlySeed = flag.Uint64("seed", 0, "run only this seed")
	duration = flag.Duration("duration", 0, "begin rounds with fresh seeds for so long, in place of the fixed seeds")
)

func TestMain(m *testing.M) { os.Exit(harness.Run(m)) }

// fixedSeeds are the few seeds of the long run. Together they draw everything that allFeatures lists.
var fixedSeeds = []uint64{3, 47, 74, 224, 375, 738, 3201, 7195}

// moreSeeds is how many seeds the full run adds, from firstOfMore on.
const (
	moreSeeds   = 24
	firstOfMore = 10_000
)

func TestCarelessApplication(t *testing.T) {
	total := &tally{counts: map[fate]int{}}
	t.Cleanup(func() { t.Log(total) })
	switch {
	case *onlySeed != 0:
		t.Run(fmt.Sprint(*onlySeed), func(t *testing.T) { play(t, *onlySeed, total) })
	case *duration > 0:
		playFreshSeeds(t, total)
	default:
		sandbox.Long(t)
		seeds := slices.Clone(fixedSeeds)
		for i := range sandbox.Scale[uint64](0, moreSeeds) {
			seeds = append(seeds, firstOfMore+i)
		}
		for _, seed := range seeds {
			t.Run(fmt.Sprint(seed), func(t *testing.T) {
				t.Parallel()
				if seed >= firstOfMore {
					sandbox.Full(t)
				}
				play(t, seed, total)
			})
		}
	}
}

func playFreshSeeds(t *testing.T, total *tally) {
	t.Helper()
	end := time.Now().Add(*duration)
	var players sync.WaitGroup
	for range flag.Lookup("test.parallel").Value.(flag.Getter).Get().(int) {
		players.Go(func() {
			for time.Now().Before(end) {
				seed := 1 + rand.Uint64N(1e9)
				t.Run(fmt.Sprint(seed), func(t *testing.T) { play(t, seed, total) })
			}
		})
	}
	players.Wait()
}

// tally counts what has become of the events of all rounds. It is safe for concurrent use.
type tally struct {
	mu     sync.Mutex
	rounds int
	counts map[fate]int
}

func (t *tally) add(fates []fate) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.rounds++
	for _, f := range fates {
		t.counts[f]++
	}
}

func (t *tally) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return fmt.Sprintf("%d rounds; events: %v", t.rounds, t.counts)
}
