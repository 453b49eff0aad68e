// Package workflow implements what can be done with an outbox and its stream as a pair: set up, run, verify, repair,
// prune.
//
// The command line and package pipeline are both thin callers. Nothing here prints, handles signals, opens a port or
// tunes the runtime.
//
// Each workflow is a method of [Pipeline], which workflow.go declares. The other files form four families.
//
// # The running relay
//
// The delivery loop is package pump. These files start it, and run the workers beside it:
//
//	run.go                Run: builds a relay and its workers, and another one after the set-up has changed
//	run_follow.go         stops a relay whose settings no longer agree with the stored set-up
//	run_heal.go           the automatic repair of a lost slot; package balance does the work
//	run_retention.go      --retention: when the leader deletes old rows, and its warnings and metrics
//	run_partitions.go     the leader adds the partitions of the coming days
//	run_hostwatch.go      notices that another host of the database URL has become the primary
//	run_settingswatch.go  logs changes of the stream's settings, and consumers that are cut off; AcceptStream
//	run_serverstart.go    stores the start time of a restarted server, so that it is not taken for a clone
//	run_switch.go         passes HTTP requests to the relay that is running now
//
// # Set-up and reset
//
//	setup.go              Setup: its steps, in their order
//	setup_create.go       creates the table, the stream and the slot, also for their own commands; DropSlot
//	setup_fit.go          checks existing tables before anything is created
//	setup_unfittable.go   the fix for a table that relay can neither use nor create
//	setup_partitions.go   adds the partitions of the coming days at set-up, or for a cron job
//	setup_earlier.go      records the rows that a table has before relay serves it
//	setup_newdatabase.go  whether no event can have been committed yet, so that a new slot loses none
//	setup_constraint.go   warns of a constraint that lets poison events in
//	setup_exposure.go     warns of a table that other roles can reach
//	setup_otherrelay.go   warns of a stream that has another relay's events
//	setup_resetplan.go    what setup --reset would destroy, and when it refuses
//	setup_reset.go        Reset: destroys that, and waits until a shared stream has forgotten the ids
//
// # The stored set-up
//
// Package setup defines the settings. These files decide when they are read and written:
//
//	stored_resolve.go   Resolve: takes the stored settings, and refuses flags that contradict them
//	stored_remember.go  stores the settings in effect, also after --change-setup
//	stored_lost.go      compares the settings with the stream if the stored ones are lost
//	stored_clone.go     refuses a copy of the database while the original still delivers
//
// # Commands on evidence
//
// The packages balance and retention do the work:
//
//	evidence_verify.go     Verify
//	evidence_repair.go     Repair
//	evidence_reproduce.go  refuses a repair whose settings would not reproduce the stream's messages
//	evidence_accept.go     Accept
//	evidence_prune.go      Prune
//
// A test's file begins with its family, too. status_tenants_test.go tests what status says about the tables of a
// pattern.
package workflow
