package sandbox

import (
	"fmt"
	"os"
	"runtime"
	"time"
)

// maxStretch is the most by which a limit grows, so that no load hides a hang or a large slow-down. On two processors
// the tests raise the load average to about 20, and a program that keeps both busy adds 2.
const maxStretch = 12

// Stretch extends a time limit by the present load of the machine: d is the limit on an idle machine. Where more
// processes want to run than there are processors, each of them waits for its turn. maxStretch limits the factor.
func Stretch(d time.Duration) time.Duration {
	loadavg, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return d // not Linux
	}
	return time.Duration(float64(d) * stretchFactor(string(loadavg), runtime.NumCPU()))
}

// stretchFactor returns the processes for each processor, from 1 to maxStretch. loadavg is the text of /proc/loadavg.
// Its average lags behind a burst, so the processes that are runnable now count if they are more.
func stretchFactor(loadavg string, processors int) float64 {
	var minute, five, fifteen, runnable float64
	if _, err := fmt.Sscanf(loadavg, "%f %f %f %f/", &minute, &five, &fifteen, &runnable); err != nil {
		return 1
	}
	perProcessor := max(minute, runnable) / float64(processors)
	return min(max(1, perProcessor), maxStretch)
}
