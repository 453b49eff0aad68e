// Package checkup makes the reports of relay status and relay doctor. Both work in three steps:
//
//	collect   inspect both servers, then ask the command's own questions   inspection.go, status.go, doctor.go
//	judge     turn facts into findings                                     ...judge.go; slot, stream and diagnosis
//	report    write them for a terminal or as JSON                         ...text.go, status_report.go
//
// A function named judge... is pure, and so are the methods of postgresJudge and natsJudge. A function named check...
// takes the first two steps for one topic: it asks a server, and returns findings, or the text for one.
//
// doctor --production judges the same facts once more, by the production checklist (production*.go). Those findings
// take the place of the ordinary ones on the same topic.
//
// doctor keeps no list of the automatic repair's conditions. It asks package healing, and adds only the obstacles that
// the repair meets as errors (repair_obstacles.go). Each line about that repair takes them from there.
//
// status --watch repeats the three steps, and draws the charts of rate and lag (status_watch.go).
//
// No step changes anything on a server.
//
// status trusts a leader's figures only if slot, pid and session start match PostgreSQL's. Without them it counts up to
// 10 000 pending rows by an index on created_at, and watches slot and stream for progress for up to 3 s.
//
// # Tests
//
// Most of its tests are in other packages (RELAY_TEST_RUN=long adds the slow ones):
//
//	go test ./test/commands ./test/manual
package checkup
