package schedule

import (
	"runtime"
	"testing"
)

// BenchmarkMemory sweeps 60 million simulated sequences for eight services, and reports all memory of the runtime.
func BenchmarkMemory(b *testing.B) {
	const sequences = 60_000_000
	services := make([]Service, 8)
	for last := uint64(sequences); !services[0].Totals().Swept; last += 3000 {
		for i := range services {
			s := &services[i]
			s.Begin(View{Basis: "same", First: last - sequences + 1, Last: last, Acked: map[string]uint64{"a": last}}, false)
			var tallies []Tally
			for _, block := range append(s.Pending(Due, 1000), s.Pending(Stale, 1000)...) {
				tallies = append(tallies, Tally{Block: block, Recorded: true})
			}
			s.Record(tallies)
		}
	}
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	b.ReportMetric(float64(memory.Sys)/(1<<20), "MiB")
}
