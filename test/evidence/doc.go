// Package evidence tests what verify, both repairs and the audit conclude from a given history. Its files begin with:
//
//	verify, snapshot    relay verify and relay trace
//	repair              relay repair
//	heal                the automatic repair, and when it refuses; heal_shortpath has its lookback
//	audit, sweep        the leader's periodic comparison of table and stream; promotion has it during a failover
//	loss, rewind        lost slots, state and streams, and a broker that goes back in time
//	restore, rollback   a database that goes back in time, and the report of its rolled-back events
//	reusedid, sharedid  ids that name more than one event
//	gap, maybelost      what the commands report when events were or may have been lost
//	migration           the application's inserts while a migration waits for relay's lock
//	disaster_           dropped slots and publications, failovers and killed repairs, under load
//
// Most tests begin with fixture.NewScene. startDisaster adds writers, and a supervisor that restarts the relay.
package evidence
