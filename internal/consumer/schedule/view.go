package schedule

// View is what a round knows of one service before it compares anything.
type View struct {
	// Basis describes all that earlier results rest on, apart from acks and records: the database server, and the
	// service's JetStream consumers with their filters. It is only compared with another basis.
	Basis string
	// First and Last are the stream's first and last sequence. In an empty stream, Last is 0 or below First.
	First, Last uint64
	// Acked has the sequence up to which each of the service's JetStream consumers has acked all its messages.
	Acked map[string]uint64
}

// Continues reports whether the acks of an earlier view still count. They do not after a replay has begun, for example,
// which deletes the JetStream consumer and then its records.
func (v View) Continues(earlier View) bool {
	for durable, acked := range earlier.Acked {
		if v.Acked[durable] < acked {
			return false
		}
	}
	return v.Basis == earlier.Basis
}

func (v View) empty() bool { return v.Last == 0 || v.Last < v.First }

// sequencesIn returns how many of the stream's sequences lie in one of its blocks.
func (v View) sequencesIn(b Block) uint64 {
	return min(v.Last, b.Last()) - max(v.First, b.First()) + 1
}
