package healing

import "time"

// Led is where a relay last led. It is stored in the outbox's database, so a copy of that has the original's.
type Led struct {
	Hosts    string    `json:"hosts"` // of the database URL
	Timeline string    `json:"timeline"`
	Started  time.Time `json:"started"` // of the server
}

// Moved reports whether the database has been started under another address since, and no relay has led there yet. A disk
// snapshot looks like that: it has the slot, so no repair ever judges it. The original keeps its address, and so is never in doubt.
func (last Led) Moved(now Led) bool {
	known := last.Hosts != "" && last.Timeline == now.Timeline // a promoted standby was started long before it took over
	return known && last.Hosts != now.Hosts && !last.Started.Equal(now.Started)
}
