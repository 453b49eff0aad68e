package fit

import (
	"strings"
	"testing"
)

func TestDueNames(t *testing.T) {
	t.Parallel()
	for due, names := range map[bool]string{
		true:  "available_at scheduled_at ScheduledTime not_before hold_until release_at blocked_until",
		false: "created_at updated_at locked_until lease_until LeasedUntil claimed_until ExpiresAt next_attempt_at next_retry_at",
	} {
		for name := range strings.FieldsSeq(names) {
			if notDueName.MatchString(name) == due {
				t.Errorf("%s: want due = %t", name, due)
			}
		}
	}
}
