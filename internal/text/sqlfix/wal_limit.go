package sqlfix

import "strconv"

// HigherWALLimit returns a value of max_slot_wal_keep_size that gives an endangered slot more room: twice the present
// limit, or twice the retained WAL if the slot already exceeds the limit. A fixed value would lower a higher limit, and
// so invalidate the slot that it should save.
//
// retained and safe are the bytes that the slot retains and may still retain, nil where PostgreSQL does not report
// them. Their sum differs from the limit by up to a WAL segment, so the result is rounded to whole gigabytes.
func HigherWALLimit(retained, safe *int64) string {
	if retained == nil {
		return "TWICE_THE_PRESENT_SIZE"
	}
	present := *retained
	if safe != nil && *safe > 0 {
		present += *safe
	}
	const gigabyte = 1 << 30
	gigabytes := (2*present + gigabyte/2) / gigabyte
	return strconv.FormatInt(max(gigabytes, 1), 10) + "GB"
}
