package limits

import (
	"context"
	"encoding/json"
	"reflect"
	"testing"
	"time"
)

func TestContextCarriesTheSet(t *testing.T) {
	t.Parallel()
	if got := Of(t.Context()); got != (Set{}) {
		t.Errorf("a plain context replaces %+v", got)
	}
	outer := With(t.Context(), Set{Connect: time.Minute})
	if got := Of(context.WithoutCancel(outer)); got != (Set{Connect: time.Minute}) {
		t.Errorf("a derived context replaces %+v", got)
	}
	if got := Of(With(outer, Set{})); got != (Set{}) {
		t.Errorf("the zero set leaves %+v", got)
	}
}

func TestEveryFieldSurvivesJSON(t *testing.T) {
	t.Parallel()
	var sent Set
	fields := reflect.ValueOf(&sent).Elem()
	for i := range fields.NumField() {
		fields.Field(i).SetInt(int64(i + 1))
	}
	text, err := json.Marshal(sent)
	if err != nil {
		t.Fatal(err)
	}
	var received Set
	if err := json.Unmarshal(text, &received); err != nil || received != sent {
		t.Errorf("%s is read as %+v: %v", text, received, err)
	}
}
