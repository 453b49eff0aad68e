package slot

import (
	"strings"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/finding"
)

// StandbySlot is an entry of synchronized_standby_slots. A failover slot sends nothing that one of them has not
// flushed.
type StandbySlot struct {
	Name    string        `json:"name"`
	Ready   bool          `json:"ready"`   // a physical slot of that name exists, and a standby holds it
	Flushed pglogrepl.LSN `json:"flushed"` // 0 if the slot is missing, invalidated or unused
}

const standbySlotsDocument = `(SELECT jsonb_agg(jsonb_build_object('name', name, 'ready', r.active,
			'flushed', CASE WHEN r.wal_status <> 'lost' THEN r.restart_lsn - '0/0'::pg_lsn END) ORDER BY name)
		FROM unnest(string_to_array(translate(lower(current_setting('synchronized_standby_slots', true)), ' "', ''), ',')) name
		LEFT JOIN pg_get_replication_slots() r ON r.slot_name = name::name AND r.slot_type = 'physical')`

// JudgeStandbySlots fails if PostgreSQL withholds WAL from the slot because of a standby in synchronized_standby_slots:
// one that is disconnected, or has not flushed the LSN due. With a due of 0, only the disconnected ones count.
func (s State) JudgeStandbySlots(due pglogrepl.LSN) (l finding.List) {
	names := s.standbySlots(func(b StandbySlot) bool { return !b.Ready || b.Flushed < due })
	if names != "" {
		rest := s.standbySlots(func(b StandbySlot) bool { return b.Ready && b.Flushed >= due })
		l.Add(finding.Fail, "standby_slots", finding.StandbySlotsBlocking,
			"restore the standby, or remove its slot from the setting: then a failover can roll back delivered events. "+
				"Without a cluster manager:\n"+
				s.Provider.Set("synchronized_standby_slots", rest),
			"synchronized_standby_slots names %s, whose standby is disconnected or behind: PostgreSQL holds events back for it", names)
	}
	return l
}

// HeldBackBy returns the standbys' slots that keep the slot from sending up to lsn, separated by commas.
func (s State) HeldBackBy(lsn pglogrepl.LSN) string {
	return s.standbySlots(func(b StandbySlot) bool { return b.Flushed < lsn })
}

// standbySlots returns the matching entries of synchronized_standby_slots, separated by commas. That setting holds back
// only a failover slot on a primary, so for any other slot there are none.
func (s State) standbySlots(match func(StandbySlot) bool) string {
	if s.InRecovery || !s.Slot.isFailover() {
		return ""
	}
	var names []string
	for _, b := range s.StandbySlots {
		if match(b) {
			names = append(names, b.Name)
		}
	}
	return strings.Join(names, ",")
}
