package inboxrow

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// OwnConsumerSteps is the address of the steps that replace a table processed_events with the inbox's.
const OwnConsumerSteps = "https://github.com/relay/relay/blob/main/docs/from-a-consumer.md"

// Judgement tells how a table processed_events differs from the inbox's. Each text is a clause about the table. The
// zero value means that the inbox's claim works as on its own table.
type Judgement struct {
	table string

	unfit      []string // no consumer's records in it can be read or trusted
	unwritable []string // the inbox's claim cannot insert, but the statement of another consumer can
	doubts     []string // the claim inserts, and may not have its usual meaning

	idKey   string // the name of a key on event_id alone; "" if there is none
	onlyKey bool   // the table has the inbox's key, and a claim can conflict under no other
}

// TableError refuses a table processed_events.
type TableError struct {
	table  string
	faults []string
}

func (e *TableError) Error() string {
	return fmt.Sprintf("table %s is not the inbox's: %s: follow %s", e.table, strings.Join(e.faults, "; "), OwnConsumerSteps)
}

// ForClaims returns a *TableError unless the inbox can claim events in the table.
func (j Judgement) ForClaims() error { return j.refuse(slices.Concat(j.unfit, j.unwritable)) }

// ForReading returns a *TableError unless the table's rows show which events have had one effect.
func (j Judgement) ForReading() error {
	if len(j.unfit) == 0 {
		return nil
	}
	return j.ForClaims()
}

// SharesIDs reports whether the claim of one consumer keeps all others from claiming the event.
func (j Judgement) SharesIDs() bool { return j.idKey != "" }

// ConflictTarget returns what stands between a claim's ON CONFLICT and DO NOTHING. With a target, the claim fails once a
// migration has dropped the key, and does not take each duplicate for a new event. But it also fails for a conflict
// under another key, so a table with such a key gets none.
func (j Judgement) ConflictTarget() string {
	if !j.onlyKey {
		return ""
	}
	return "(consumer, event_id)"
}

// ForNewcomer returns the *TableError for a consumer that would join another one in a table that SharesIDs.
func (j Judgement) ForNewcomer(registered string) error {
	const text = "its key %q is on event_id alone, so this service would skip each event that %q has handled"
	return j.refuse([]string{fmt.Sprintf(text, j.idKey, registered)})
}

func (j Judgement) refuse(faults []string) error {
	if len(faults) == 0 {
		return nil
	}
	return &TableError{table: j.table, faults: faults}
}

// Warning describes the differences for which ForReading does not refuse the table. It is "" if there are none.
func (j Judgement) Warning() string {
	differences := slices.Concat(j.unwritable, j.doubts)
	if len(differences) == 0 {
		return ""
	}
	return fmt.Sprintf("table %s differs from the inbox's: %s: see %s", j.table, strings.Join(differences, "; "), OwnConsumerSteps)
}

// The columns that the inbox needs. A claim fills the first two, and leaves the third to its default.
const (
	consumerColumn = "consumer"
	idColumn       = "event_id"
	timeColumn     = "processed_at"
)

func (t *table) judge() Judgement {
	j := Judgement{table: t.Name}
	t.judgeColumns(&j)
	if len(j.unfit) > 0 { // the keys' meaning depends on those columns
		return j
	}
	t.judgeRelation(&j)
	if t.Stored { // a view shows neither the defaults nor the keys of its table
		t.judgeDefaults(&j)
		t.judgeKeys(&j)
	}
	return j
}

// judgeRelation looks for what can come between a claim and its row.
func (t *table) judgeRelation(j *Judgement) {
	if t.ReadOnly {
		j.unwritable = append(j.unwritable, "it is a view into which the inbox's claim cannot insert")
	}
	if t.Ruled {
		j.unwritable = append(j.unwritable, "it has a rule, so the inbox's claim cannot insert")
	}
	if !t.Stored {
		j.doubts = append(j.doubts, "it is a view or a foreign table, so the catalog does not show that it rejects a duplicate")
	}
	if t.Unlogged {
		j.doubts = append(j.doubts, "it is unlogged, so after a crash or a failover its events can take effect twice")
	}
	if t.Triggered {
		j.doubts = append(j.doubts, "it has a trigger before each insert, and an event has no effect if that trigger skips its row")
	}
}

func (t *table) column(name string) (c column, found bool) {
	i := slices.IndexFunc(t.Columns, func(c column) bool { return c.Name == name })
	if i < 0 {
		return column{}, false
	}
	return t.Columns[i], true
}

func (c column) isString() bool { return c.Category == "S" }

func (c column) isTime() bool { return c.Type == "date" || strings.HasPrefix(c.Type, "timestamp ") }

// judgeColumns looks for the columns that the inbox needs.
func (t *table) judgeColumns(j *Judgement) {
	for _, want := range []struct {
		name, sqlType string
		fits          func(column) bool
	}{
		{consumerColumn, "text", column.isString},
		{idColumn, "text", column.isString},
		{timeColumn, "timestamptz", column.isTime},
	} {
		c, found := t.column(want.name)
		switch {
		case !found:
			j.unfit = append(j.unfit, "it has no column "+want.name)
		case !want.fits(c):
			j.unfit = append(j.unfit, fmt.Sprintf("its column %s has the type %s, not %s", c.Name, c.Type, want.sqlType))
		case c.isString() && c.Type != "text" && c.Type != "character varying":
			// With char(n), the look-ups of verify and the watcher also cannot use the key, and read the whole table.
			j.doubts = append(j.doubts,
				fmt.Sprintf("its column %s has the type %s, which may store or compare a value otherwise than text", c.Name, c.Type))
		}
	}
}

// staysNull reports whether a claim gives the column no value.
func (c column) staysNull() bool {
	filledByClaim := c.Name == consumerColumn || c.Name == idColumn
	filledByDatabase := c.Default != "" || c.Identity || c.Derived
	return !filledByClaim && !filledByDatabase
}

var clock = regexp.MustCompile(`\bnow\(\)|_timestamp\(\)|CURRENT_TIMESTAMP|LOCALTIMESTAMP|CURRENT_DATE`)

// judgeDefaults looks for columns that need a value, and get none from a claim.
func (t *table) judgeDefaults(j *Judgement) {
	for _, c := range t.Columns {
		switch {
		case c.staysNull() && t.Triggered: // the trigger may fill it, and has its own warning
		case c.isRequired():
			j.unwritable = append(j.unwritable,
				fmt.Sprintf("its column %q is NOT NULL without a default, so the inbox's claim cannot insert", c.Name))
		case c.Name == timeColumn && c.staysNull():
			j.doubts = append(j.doubts, "its column processed_at has no default, so the inbox's ids are never pruned")
		case c.Name == timeColumn && !c.isClock():
			j.doubts = append(j.doubts, "the default of its column processed_at is not now(), so an id may be pruned too early")
		}
	}
}

// keyKind says which two claims conflict under a key.
type keyKind int

const (
	noClaims       keyKind = iota // none, as under a key with a serial column
	sameEvent                     // those of one consumer and event: the inbox's key
	sameID                        // those of one event, whatever the consumer
	maybeSameEvent                // at most those of one consumer and event, and perhaps not all of them
	maybeSameID                   // it depends on event_id, in a way that the catalog does not show
	otherEvents                   // those of different events
)

// judgeKeys decides whether a claim conflicts exactly with an earlier one of the same consumer and event.
func (t *table) judgeKeys(j *Judgement) {
	names := map[keyKind]string{} // of one key of each kind
	for _, k := range t.Keys {
		names[t.kindOf(k)] = k.Name
		if k.Deferrable {
			j.unwritable = append(j.unwritable, fmt.Sprintf("its key %q is deferrable, so the inbox's claim cannot insert", k.Name))
		}
	}
	doubt := func(text string, kind keyKind) {
		if names[kind] != "" {
			j.doubts = append(j.doubts, fmt.Sprintf(text, names[kind]))
		}
	}
	j.idKey = names[sameID]
	j.onlyKey = names[sameEvent] != "" && !slices.ContainsFunc(t.Keys, t.isRival)
	doubt("its key %q is on event_id alone, so of two services that get an event, only one applies it", sameID)
	doubt("the catalog does not show which events its key %q takes for duplicates", maybeSameID)
	doubt("its key %q lacks event_id, so it can take a new event for a duplicate", otherEvents)

	switch {
	case names[sameEvent] != "", names[sameID] != "", names[maybeSameID] != "":
	case names[maybeSameEvent] != "":
		doubt("the catalog does not show that its key %q rejects each duplicate", maybeSameEvent)
	case t.Triggered, t.Ruled:
		j.doubts = append(j.doubts,
			"it has no unique key on (consumer, event_id), so an event can take effect twice unless a trigger or a rule rejects it")
	default:
		j.unfit = append(j.unfit, "it has no unique key on (consumer, event_id), so an event can take effect twice")
	}
}

// isRival reports whether a key is not the inbox's, and two claims can conflict under it.
func (t *table) isRival(k key) bool {
	differs := func(name string) bool {
		c, _ := t.column(name)
		return c.neverConflicts(k)
	}
	return t.kindOf(k) != sameEvent && !slices.ContainsFunc(k.Columns, differs)
}

func (t *table) kindOf(k key) keyKind {
	var further []column // beside consumer and event_id
	for _, name := range k.Columns {
		if c, _ := t.column(name); name != consumerColumn && name != idColumn {
			further = append(further, c)
		}
	}
	hasID := slices.Contains(k.Columns, idColumn)
	hasConsumer := slices.Contains(k.Columns, consumerColumn)
	exact := k.Plain && hasID && len(further) == 0
	mayUseID := hasID || slices.Contains(k.Mentions, idColumn) || slices.ContainsFunc(further, func(c column) bool { return c.Derived })
	switch {
	case slices.ContainsFunc(further, func(c column) bool { return c.neverConflicts(k) }):
		return noClaims
	case mayUseID && slices.ContainsFunc(further, column.isClock): // a duplicate comes later
		return noClaims
	case exact && hasConsumer:
		return sameEvent
	case exact:
		return sameID
	case hasID && hasConsumer:
		return maybeSameEvent
	case mayUseID:
		return maybeSameID
	case slices.ContainsFunc(further, column.isRequired): // the application's own id of the row
		return noClaims
	}
	return otherEvents
}

var generator = regexp.MustCompile(`\b(nextval|random|gen_random_uuid|uuidv[47]|uuid_generate_v(1|1mc|4))\(`)

// neverConflicts reports whether a key finds a different value of the column in each claim.
func (c column) neverConflicts(k key) bool {
	distinctNull := c.staysNull() && !c.NotNull && !k.NullsEqual
	return distinctNull || c.Identity || generator.MatchString(c.Default)
}

// isClock reports whether a claim puts its time into the column.
func (c column) isClock() bool { return c.isTime() && clock.MatchString(c.Default) }

// isRequired reports whether an insert must give the column a value, which a claim does not.
func (c column) isRequired() bool { return c.staysNull() && c.NotNull }
