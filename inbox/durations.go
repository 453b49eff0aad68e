package inbox

import (
	"log/slog"
	"time"
)

// warnIfUnitless warns of a duration such as "Timeout: 30", which Go takes for 30 ns.
func warnIfUnitless(log *slog.Logger, setting string, d time.Duration) {
	if d > 0 && d < time.Microsecond {
		log.Warn("a duration counts nanoseconds, and this one seems to lack its unit: multiply it by time.Second, for example",
			"setting", setting, "value", d)
	}
}

func (cfg Config) warnOfUnitlessDurations() {
	warnIfUnitless(cfg.Log, "Timeout", cfg.Timeout)
	warnIfUnitless(cfg.Log, "EvictAfter", cfg.EvictAfter)
	warnIfUnitless(cfg.Log, "FirstPause", cfg.FirstPause)
	warnIfUnitless(cfg.Log, "MaxPause", cfg.MaxPause)
	warnIfUnitless(cfg.Log, "GapPatience", cfg.GapPatience)
	warnIfUnitless(cfg.Log, "StopTimeout", cfg.StopTimeout)
}
