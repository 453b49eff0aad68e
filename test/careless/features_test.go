package careless

import (
	"bytes"
	"testing"
)

// These combinations lose an event or its bytes unless relay takes care.
const (
	backlogAtDeletion = `the consumers of a stopped service that starts at "new" are deleted`
	escapeInBytea     = "a string with an escape goes into a bytea column"
	bytesInText       = "bytes go into a text column, and the driver does not ask for its type"
	emptyWithStatus   = "an empty event has a header Status"
)

// A change to the draw must not leave a feature out of the long run.
func TestQuickSeedsDrawEverything(t *testing.T) {
	t.Parallel()
	drawn := map[string]bool{}
	for _, seed := range fixedSeeds {
		draw(seed).addFeatures(drawn)
	}
	for _, feature := range allFeatures() {
		if !drawn[feature] {
			t.Errorf("no quick seed draws: %s", feature)
		}
	}
}

func allFeatures() []string {
	all := []string{backlogAtDeletion, escapeInBytea, bytesInText, emptyWithStatus}
	all = appendTexts(all, columns)
	all = appendTexts(all, starts)
	all = appendTexts(all, handlerKinds)
	all = appendTexts(all, actions)
	return appendTexts(all, mistakes)
}

func appendTexts[T ~string](texts []string, values []T) []string {
	for _, value := range values {
		texts = append(texts, string(value))
	}
	return texts
}

func (p plan) addFeatures(to map[string]bool) {
	to[p.column] = true
	to[string(p.service.start)] = true
	to[string(p.service.handler)] = true
	stopped := false
	for _, s := range p.steps {
		to[string(s.action)] = true
		if stopped && s.action == deleteAll && p.service.start == startNew {
			to[backlogAtDeletion] = true
		}
		stopped = s.action == stopService
		for _, tx := range s.writes {
			tx.addFeatures(to, p.column)
		}
	}
}

func (tx transaction) addFeatures(to map[string]bool, column string) {
	for _, e := range tx.events {
		to[string(e.mistake)] = true
	}
	// Another event of the transaction, or a payload that is refused for another reason, would hide a combination.
	e := tx.events[0]
	if len(tx.events) > 1 || e.payload == nil || !fits(column, e.payload) {
		return
	}
	switch {
	case column == "text" && tx.payloadType == "bytea" && tx.client.mode == "exec":
		to[bytesInText] = true
	case column == "bytea" && tx.payloadType != "bytea" && tx.client.mode != "" && bytes.Contains(e.payload, []byte(`:\\`)):
		to[escapeInBytea] = true
	case tx.payloadType == column && len(e.payload) == 0 && e.headers["Status"] != "":
		to[emptyWithStatus] = true
	}
}
