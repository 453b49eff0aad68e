package monitor

import "github.com/relay/relay/finding"

// dangerReport is slot_danger of /status/history. level is the deprecated form of status, on the first release's scale.
type dangerReport struct {
	danger
	OldLevel string `json:"level"` // superseded by status
}

// reportDanger returns the slot's danger for /status/history, together with its level under the name that the first
// release gave it: "rest" for unknown, and "bad" for fail.
func reportDanger(d danger) dangerReport {
	switch d.Level {
	case finding.Unknown:
		return dangerReport{d, "rest"}
	case finding.Fail:
		return dangerReport{d, "bad"}
	default:
		return dangerReport{d, d.Level.String()}
	}
}
