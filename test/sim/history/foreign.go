package history

import "time"

// Foreign notes that a foreign writer has stored a message with an event's id. The message counts as the event, at any
// place in the stream, unless its content is forged. Then a relay that finds it must halt.
func (c *Checker) Foreign(id string, forged bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.foreign[id] = forged
	if e := c.events[id]; e != nil {
		e.claim(forged)
		c.reach()
	}
}

// ForgedInBatch notes that the forged message with an id came in the middle of a batch. If the event is the next of that
// batch, the server skips it and stores later ones. It still must not be confirmed.
func (c *Checker) ForgedInBatch(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.skippable = append(c.skippable, id)
}

func (e *event) claim(forged bool) {
	if e.forged = forged; !forged {
		e.foreign, e.stored = true, time.Now()
	}
}
