package ledger

import (
	"encoding/binary"
	"hash/crc32"
	"slices"
	"time"

	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// Kind is what an entry says about an event. The values are stored.
type Kind uint8

// The kinds of entries.
const (
	Receipt  Kind = 1 // the stream acked the event, or a comparison read it there
	Removed  Kind = 2 // it was stored, and then purged, deleted or lost
	Earlier  Kind = 3 // its row existed before relay served the table
	Accepted Kind = 4 // the operator has abandoned it
	Unknown  Kind = 5 // it may have been at a sequence that no chunk accounted for
	Presumed Kind = 6 // the slot passed it before there was a ledger
	Reused   Kind = 7 // another event was stored under its id
)

// verdicts are what the kinds of entries say.
var verdicts = [...]verdict.Kind{ //nolint:gochecknoglobals // constant
	Receipt: verdict.Stored, Removed: verdict.Removed, Earlier: verdict.Earlier, Accepted: verdict.Accepted,
	Unknown: verdict.Unknown, Presumed: verdict.Presumed, Reused: verdict.Reused,
}

// Says returns the verdict that an entry records. That of a later release is unknown.
func (k Kind) Says() verdict.Kind {
	if int(k) < len(verdicts) {
		return verdicts[k]
	}
	return verdict.Unknown
}

// KindOf returns the kind of entry that records a verdict, 0 if there is none.
func KindOf(v verdict.Kind) Kind { return Kind(slices.Index(verdicts[1:], v) + 1) }

// Entry is one statement about an event id.
type Entry struct {
	Key       stream.Key
	Sequence  uint64 // of a Receipt or Removed
	Committed int64  // Unix microseconds, 0 if not known; of Accepted, Presumed and Earlier: the row's created_at
	Content   verdict.Content
	Stamp     outbox.Stamp // of the row for which a Receipt was written; 0 if not known
	Kind      Kind
	Repair    bool // a repair wrote the Receipt
	Duplicate bool // the Receipt is of a duplicate ack, whose message was gone and could not be compared
}

// ContentOf returns the checksums that tell apart events with one id.
//
// The subject's checksum is at least 1, because the zero Content means that the checksums are not known.
func ContentOf(subject string, payload []byte) verdict.Content {
	sum := uint16(0)
	for i := range len(subject) {
		sum = sum*31 + uint16(subject[i])
	}
	return verdict.Content{Payload: crc32.Checksum(payload, crc32.MakeTable(crc32.Castagnoli)), Subject: max(sum, 1)}
}

// StreamID identifies a stream across its deletion and recreation.
type StreamID int64

// IDOf returns the identity of a stream that was created at a time.
func IDOf(created time.Time) StreamID { return StreamID(created.UnixMicro()) }

// EntryBytes is the stored size of an entry.
const EntryBytes = 44

// The bits of an entry's last byte.
const (
	_ = 1 << iota // set by the compaction of an earlier release
	repairBit
	duplicateBit
)

// appendTo appends the entry to b in its stored form of EntryBytes, which decode reads.
func (e Entry) appendTo(b []byte) []byte {
	b = append(b, e.Key[:]...)
	b = binary.BigEndian.AppendUint64(b, e.Sequence)
	b = binary.BigEndian.AppendUint64(b, uint64(e.Committed))
	b = binary.BigEndian.AppendUint32(b, e.Content.Payload)
	b = binary.BigEndian.AppendUint16(b, e.Content.Subject)
	b = binary.BigEndian.AppendUint32(b, uint32(e.Stamp))
	var bits byte
	if e.Duplicate {
		bits |= duplicateBit
	}
	if e.Repair {
		bits |= repairBit
	}
	return append(b, byte(e.Kind), bits)
}

// decode reads the entry at the start of b, in the layout that appendTo writes.
func decode(b []byte) Entry {
	return Entry{
		Key: stream.Key(b), Sequence: binary.BigEndian.Uint64(b[16:]), Committed: int64(binary.BigEndian.Uint64(b[24:])),
		Content: verdict.Content{Payload: binary.BigEndian.Uint32(b[32:]), Subject: binary.BigEndian.Uint16(b[36:])},
		Stamp:   outbox.Stamp(binary.BigEndian.Uint32(b[38:])),
		Kind:    Kind(b[42]), Duplicate: b[43]&duplicateBit != 0, Repair: b[43]&repairBit != 0,
	}
}
