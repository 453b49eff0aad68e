package outbox

import "time"

// CreatedAt returns the created_at of the row that the event was decoded from, in Unix microseconds. It is 0 unless the
// column is a timestamp between the years 1 and 9999. A timestamp without a time zone is read as UTC.
func (e *Event) CreatedAt() int64 { return e.createdAt }

// parseTimestamp reads PostgreSQL's ISO output in UTC, such as 2026-01-02 03:04:05.678+00, and returns 0 for any other
// text. It runs for each event, and time.Parse would allocate.
func parseTimestamp(text []byte) int64 {
	const layout = "0000-00-00 00:00:00.000000"
	const wholeSeconds = len("0000-00-00 00:00:00")
	if n := len(text) - len("+00"); n > 0 && string(text[n:]) == "+00" {
		text = text[:n]
	}
	if len(text) < wholeSeconds || len(text) > len(layout) {
		return 0
	}
	var fields [7]int // from the year to the microsecond
	field := 0
	// A separator begins the next field, and a digit is added to the present one. Where the text is shorter than the
	// layout, the layout's own bytes stand in, which pads the fraction with zeros.
	for i := range len(layout) {
		c := layout[i]
		if i < len(text) {
			c = text[i]
		}
		switch {
		case layout[i] != '0' && c == layout[i]:
			field++
		case layout[i] == '0' && c-'0' <= 9:
			fields[field] = fields[field]*10 + int(c-'0')
		default:
			return 0
		}
	}
	return time.Date(fields[0], time.Month(fields[1]), fields[2], fields[3], fields[4], fields[5], fields[6]*1000, time.UTC).UnixMicro()
}
