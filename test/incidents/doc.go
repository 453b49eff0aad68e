// Package incidents causes the faults that relay inbox watch must report, on real servers. It compares the watcher's
// count with the outbox and the handler's own table, and cures each loss with the command that verify prints.
//
// Each test also tells a story: a list of phases, each with a real scrape, the minutes for which that scrape is to be
// repeated, and the alerts that must then fire. Only the module deploy depends on Prometheus, so its TestIncidents runs
// these tests, and evaluates the shipped rules on their stories.
package incidents
