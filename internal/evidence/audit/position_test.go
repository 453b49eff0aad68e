package audit

import (
	"math/rand/v2"
	"testing"
	"time"
)

// Transactions of any length write a row when they begin. Some pass after its commit must read each row's time.
func TestPassesMissNoRow(t *testing.T) {
	type transaction struct {
		id         uint64
		began, end int64
		checked    bool
	}
	for seed := range uint64(200) {
		random, next := rand.New(rand.NewPCG(seed, 0)), uint64(1)
		moments, read := []moment{{At: time.Unix(0, 0), Next: 1}}, int64(0)
		var all []transaction
		const ticks, longest = 300, 40
		for tick := int64(1); tick <= ticks+longest+1; tick++ {
			if tick <= ticks && random.IntN(2) == 0 {
				length := []int64{0, 0, 0, 1, 3, longest}[random.IntN(6)] * int64(seed%2)
				all, next = append(all, transaction{id: next, began: tick, end: tick + length}), next+1
			}
			now := moment{At: time.Unix(tick, 0), Xmin: next, Next: next}
			for _, x := range all {
				if x.end > tick {
					now.Xmin = min(now.Xmin, x.id)
				}
			}
			var from moment
			from, moments = passStart(moments, now)
			read += tick - from.At.Unix()
			for i, x := range all {
				all[i].checked = x.checked || x.end <= tick && x.began > from.At.Unix()
				if !all[i].checked && x.began <= moments[0].At.Unix() {
					t.Fatalf("seed %d: the position is %d, and %+v is not checked", seed, moments[0].At.Unix(), x)
				}
			}
		}
		if last := moments[0].At.Unix(); last != ticks+longest+1 || seed%2 == 0 && read != last {
			t.Errorf("seed %d: the position ends at %d, after reading %d ticks", seed, last, read)
		}
	}
}
