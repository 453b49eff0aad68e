package healing

import (
	"math"
	"reflect"
	"testing"
	"time"
)

func TestEachFactIsAnObstacleOfItsOwn(t *testing.T) {
	t.Parallel()
	large := PathFacts{Bytes: shortFromBytes + 1}
	if got := large.Obstacle(); got != "" {
		t.Fatalf("the ordinary set-up takes the long path: %s", got)
	}
	seen := map[string]string{"": "no fact"}
	for i, field := range reflect.VisibleFields(reflect.TypeFor[PathFacts]()) {
		r := large
		if value := reflect.ValueOf(&r).Elem().Field(i); value.Kind() == reflect.Bool {
			value.SetBool(true)
		} else {
			value.SetInt(shortFromBytes)
		}
		if other, same := seen[r.Obstacle()]; same {
			t.Errorf("%s has the reason of %s: %q", field.Name, other, r.Obstacle())
		}
		seen[r.Obstacle()] = field.Name
	}
}

func TestOnlyUnusualBackdatingIsNamed(t *testing.T) {
	t.Parallel()
	for backdating, named := range map[time.Duration]bool{0: false, 25 * time.Second: false, 2 * time.Minute: true, math.MaxInt64: true} {
		if got := Widening(backdating); (got != "") != named {
			t.Errorf("%s: got %q", backdating, got)
		}
	}
}
