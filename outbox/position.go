package outbox

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"
)

// ErrPosition is the error of a malformed position.
var ErrPosition = errors.New("want <slot>@<system identifier> <commit LSN> <index>")

// Origin is where positions come from: a slot, and the system identifier of its cluster. Positions of different origins
// cannot be compared.
type Origin struct{ Slot, System string }

// RepairSuffix follows the slot's name in the origin of events that a repair sent beside the relay.
const RepairSuffix = "_repair"

// Repair reports whether a repair sent the events beside the relay.
func (o Origin) Repair() bool { return strings.HasSuffix(o.Slot, RepairSuffix) }

// String returns the origin as messages have it: slot@system.
func (o Origin) String() string { return o.Slot + "@" + o.System }

// Position orders all events of a slot: by the commit LSN that the transaction's Begin announces, then by the event's
// index in its transaction. A confirmed LSN c covers a transaction if and only if the transaction's commit LSN < c.
type Position struct {
	CommitLSN pglogrepl.LSN
	Index     uint32
}

// Compare returns -1, 0 or 1 if p is before, at or after q. Both must be of the same origin and timeline.
func (p Position) Compare(q Position) int {
	return cmp.Or(cmp.Compare(p.CommitLSN, q.CommitLSN), cmp.Compare(p.Index, q.Index))
}

// String returns the position without its origin: "0/1A2B3C8 3".
func (p Position) String() string { return string(p.append(nil)) }

func (p Position) append(b []byte) []byte {
	b = appendHex(b, uint32(p.CommitLSN>>32))
	b = append(b, '/')
	b = appendHex(b, uint32(p.CommitLSN))
	b = append(b, ' ')
	return strconv.AppendUint(b, uint64(p.Index), 10)
}

// AppendPosition appends a position with its origin, in the form of the header Relay-Position.
func AppendPosition(b []byte, origin string, p Position) []byte {
	b = append(b, origin...)
	b = append(b, ' ')
	return p.append(b)
}

// FormatPosition returns a position with its origin, in the form of the header Relay-Position.
func FormatPosition(o Origin, p Position) string { return string(AppendPosition(nil, o.String(), p)) }

// ParsePosition reads a text of FormatPosition: "slot@system LSN index", with the commit LSN as PostgreSQL writes it.
func ParsePosition(s string) (Origin, Position, error) {
	origin, rest, ok1 := strings.Cut(s, " ")
	lsn, index, ok2 := strings.Cut(rest, " ")
	high, low, ok3 := strings.Cut(lsn, "/")
	slot, system, ok4 := strings.Cut(origin, "@")
	hi, err1 := strconv.ParseUint(high, 16, 32)
	lo, err2 := strconv.ParseUint(low, 16, 32)
	i, err3 := strconv.ParseUint(index, 10, 32)
	hasSeparators := ok1 && ok2 && ok3 && ok4
	hasOrigin := slot != "" && system != ""
	if !hasSeparators || !hasOrigin || errors.Join(err1, err2, err3) != nil {
		return Origin{}, Position{}, fmt.Errorf("position %q: %w", s, ErrPosition)
	}
	return Origin{Slot: slot, System: system}, Position{CommitLSN: pglogrepl.LSN(hi<<32 | lo), Index: uint32(i)}, nil
}

// ErrTransaction is the error of a malformed transaction.
var ErrTransaction = errors.New("want <slot>@<system identifier> <commit LSN> <commit time>")

// FormatTransaction returns a unique name of the transaction that has this position and commit time. After a failover
// another transaction can have the same commit LSN, but not the same commit time as well. No row can choose any of the
// text, so it is safe to paste into a shell.
func FormatTransaction(o Origin, p Position, at time.Time) string {
	lsn, _, _ := strings.Cut(p.String(), " ")
	return o.String() + " " + lsn + " " + at.UTC().Format(time.RFC3339Nano)
}

// ParseTransaction returns the origin in a text of FormatTransaction. The error wraps ErrTransaction.
func ParseTransaction(s string) (Origin, error) {
	// With an index in place of the commit time, the text is a position. It must also be exactly what FormatTransaction
	// would write.
	end := max(0, strings.LastIndexByte(s, ' '))
	origin, position, err := ParsePosition(s[:end] + " 0")
	at, timeErr := time.Parse(time.RFC3339Nano, strings.TrimPrefix(s[end:], " "))
	if err != nil || timeErr != nil || FormatTransaction(origin, position, at) != s {
		return Origin{}, fmt.Errorf("transaction %q: %w", s, ErrTransaction)
	}
	return origin, nil
}

// appendHex appends v in upper-case hexadecimal without leading zeros, as PostgreSQL writes each half of an LSN.
func appendHex(b []byte, v uint32) []byte {
	const digits = "0123456789ABCDEF"
	shift := 28
	for shift > 0 && v>>shift == 0 {
		shift -= 4
	}
	for ; shift >= 0; shift -= 4 {
		b = append(b, digits[v>>shift&15])
	}
	return b
}
