package outbox

import (
	"bytes"
	"encoding/binary"
	"strings"
)

// textArena allocates the strings of many events at once.
type textArena struct{ b strings.Builder }

const arenaBytes = 64 << 10

// string returns a copy of p as a string. Many such strings share one buffer, which saves an allocation for each. A
// full buffer is replaced and never reused, so earlier strings stay valid.
func (a *textArena) string(p []byte) string {
	if len(p) == 0 {
		return ""
	}
	if a.b.Cap()-a.b.Len() < len(p) {
		a.b = strings.Builder{}
		a.b.Grow(max(len(p), arenaBytes))
	}
	start := a.b.Len()
	a.b.Write(p)
	return a.b.String()[start:]
}

// byteArena allocates the payloads of many events at once. A large payload has an allocation of its own, so that it can
// be freed with its event.
type byteArena struct{ free []byte }

// take returns an empty slice with capacity n, cut from a buffer that many payloads share. A large one gets an
// allocation of its own, so that it can be freed with its event.
func (a *byteArena) take(n int) []byte {
	if n > arenaBytes/8 {
		return make([]byte, 0, n)
	}
	if len(a.free) < n {
		a.free = make([]byte, arenaBytes)
	}
	room := a.free[0:0:n]
	a.free = a.free[n:]
	return room
}

// headerArena allocates the header lines of many events at once.
type headerArena struct{ free []Header }

func (a *headerArena) take(n int) []Header {
	const events = 128
	if len(a.free) < n {
		a.free = make([]Header, n*events)
	}
	room := a.free[0:0:n]
	a.free = a.free[n:]
	return room
}

// reader reads big-endian fields. If one is missing, the reader is bad from then on and returns zeros.
type reader struct {
	b   []byte
	bad bool
}

// bytes consumes the next n bytes, and returns them without a copy. If there are fewer, it sets r.bad and returns nil.
func (r *reader) bytes(n int) []byte {
	if n < 0 || n > len(r.b) {
		r.bad = true
		r.b = nil
		return nil
	}
	p := r.b[:n:n]
	r.b = r.b[n:]
	return p
}

func (r *reader) byte() byte {
	if p := r.bytes(1); p != nil {
		return p[0]
	}
	return 0
}

func (r *reader) uint16() uint16 {
	if p := r.bytes(2); p != nil {
		return binary.BigEndian.Uint16(p)
	}
	return 0
}

func (r *reader) uint32() uint32 {
	if p := r.bytes(4); p != nil {
		return binary.BigEndian.Uint32(p)
	}
	return 0
}

// string consumes a string that ends with a zero byte. If there is no such byte, it sets r.bad and returns "".
func (r *reader) string() string {
	end := bytes.IndexByte(r.b, 0)
	if end < 0 {
		r.bad = true
		r.b = nil
		return ""
	}
	s := string(r.b[:end])
	r.b = r.b[end+1:]
	return s
}
