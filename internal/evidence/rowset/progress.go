package rowset

// Progress is told between pieces of work what is being done, and may pause for up to a second. It may be nil.
type Progress func(doing string, done, of uint64)

// Report reports progress.
func (p Progress) Report(doing string, done, of uint64) {
	if p != nil {
		p(doing, done, of)
	}
}

// Count reports progress if done is a round number of rows or messages.
func (p Progress) Count(doing string, done, of uint64) {
	const every = 10_000
	if done%every == 0 {
		p.Report(doing, done, of)
	}
}
