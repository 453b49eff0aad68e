package main

import (
	"sync"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
)

// watchSchedule plays a schedule without faults, and reports whether the watchdog takes it for hung. The script lets
// real time pass with turn.
func watchSchedule(t *testing.T, script func(turn func())) (hung bool) {
	t.Helper()
	var dog watchdog
	turns := make(chan time.Time)
	judged := make(chan struct{})
	go func() {
		defer close(judged)
		hung = dog.hangs(turns)
	}()
	turn := func() {
		select {
		case turns <- time.Time{}:
		case <-judged:
		}
	}
	plan := draw(1)
	plan.Step = nil
	dog.run(t, plan, func(*world) { script(turn) })
	close(turns)
	<-judged
	return hung
}

// crawl lets a few simulated seconds pass, each of which takes half of the watchdog's patience.
func crawl(turn func()) {
	for range 6 {
		<-time.After(time.Second + time.Millisecond)
		for range mostIdleTurns / 2 {
			turn()
		}
	}
}

func TestWatchdogLeavesASlowScheduleAlone(t *testing.T) {
	defer oneCore()()
	if watchSchedule(t, crawl) {
		t.Error("the watchdog has ended a schedule whose time advances")
	}
}

// A goroutine that waits for a mutex keeps the bubble's clock from advancing, as it would in nats.go.
func TestWatchdogCatchesAStandstill(t *testing.T) {
	defer oneCore()()
	hung := watchSchedule(t, func(turn func()) {
		var held sync.Mutex
		held.Lock()
		go func() {
			defer held.Unlock()
			for range 2 * mostIdleTurns {
				turn()
			}
		}()
		held.Lock()
	})
	if !hung {
		t.Error("the watchdog has not noticed that simulated time stands still")
	}
}

func TestWatchdogCatchesAScheduleWithoutAnEnd(t *testing.T) {
	sandbox.Long(t)
	defer oneCore()()
	hung := watchSchedule(t, func(turn func()) {
		<-time.After(overtime)
		crawl(turn)
	})
	if !hung {
		t.Error("the watchdog has not noticed that the schedule is overdue")
	}
}
