// Package checkup makes the reports of relay status and relay doctor. Both work in three steps:
//
//	collect   one snapshot of both servers, then the command's own questions     snapshot.go, status.go, doctor.go
//	judge     turn facts into findings; pure                                     ...judge.go; slot, stream and diagnosis
//	report    write them for a terminal or as JSON                               ...text.go, statusreport.go
//
// No step changes anything on a server.
package checkup
