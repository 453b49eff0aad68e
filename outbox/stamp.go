package outbox

import "hash/crc32"

// Stamp is a checksum of the text of a row's created_at, 0 if it has none. It is in no message. It tells a row that was
// updated from a later row with the same id.
type Stamp uint32

// StampOf returns the stamp of a created_at in the text form that pgoutput sends.
func StampOf(createdAt []byte) Stamp {
	return Stamp(crc32.Checksum(createdAt, crc32.MakeTable(crc32.Castagnoli)))
}

// Stamp returns the stamp of the row that the event was decoded from.
func (e *Event) Stamp() Stamp { return e.stamp }
