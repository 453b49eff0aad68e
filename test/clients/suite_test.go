package clients

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

func TestMain(m *testing.M) {
	if slices.Contains(os.Args, goScript) {
		os.Exit(serveInGo()) //nolint:forbidigo // this is the main function of that service
	}
	os.Exit(harness.Run(m))
}

// program is an interpreter and a script.
type program struct{ interpreter, script string }

func python(t testing.TB, files ...string) program {
	t.Helper()
	return program{sandbox.Python(t), filepath.Join(sandbox.CopyPython(t, files...), filepath.Base(files[0]))}
}

func typescript(t testing.TB, files ...string) program {
	t.Helper()
	script := strings.TrimSuffix(filepath.Base(files[0]), ".mts") + ".mjs"
	return program{"node", filepath.Join(sandbox.CompileTypeScript(t, files...), script)}
}

func TestPython(t *testing.T) {
	t.Parallel()
	defer announceSkip(t, "Python", sandbox.PythonEnv)
	runSuite(t, python(t, "testdata/service.py"))
}

func TestTypeScript(t *testing.T) {
	t.Parallel()
	defer announceSkip(t, "TypeScript", sandbox.NodeModulesEnv)
	runSuite(t, typescript(t, "testdata/service.mts"))
}

func TestGo(t *testing.T) {
	t.Parallel()
	runCases(t, program{script: goScript}, 1, effectCases(), causeCases(), cases{
		"retry fails slowly":  retryFailsSlowlyInGo,
		"no spare connection": noSpareConnectionInGo,
		"pinned replica":      pinnedReplicaKeepsItsEvents,
	})
}

// announceSkip writes to the terminal, because go test ./... hides the output of a package that passes.
func announceSkip(t *testing.T, language, variable string) {
	if !t.Skipped() {
		return
	}
	terminal, err := os.OpenFile("/dev/tty", os.O_WRONLY, 0)
	if err != nil {
		return // -v and -json still show the skip
	}
	defer terminal.Close()
	_, _ = fmt.Fprintf(terminal, "skipped: the tests of %s, which need %s (see CONTRIBUTING.md)\n", language, variable)
}

// runSuite runs all cases with a package, and those about effects also with concurrency and with partitions.
func runSuite(t *testing.T, service program) {
	runCases(t, service, 1, effectCases(), guardCases(), runtimeCases(), retryCases(), setupCases(), causeCases())
	t.Run("concurrency 4", func(t *testing.T) {
		t.Parallel()
		sandbox.Long(t)
		runCases(t, service, 4, effectCases(), guardCases(), queueCases())
	})
	t.Run("silence, stops and retries at concurrency 4", func(t *testing.T) {
		t.Parallel()
		sandbox.Full(t)
		runCases(t, service, 4, runtimeCases(), retryCases())
	})
	t.Run("4 partitions", func(t *testing.T) {
		t.Parallel()
		sandbox.Long(t)
		runCases(t, service, 1, inPartitions(partitionCases()))
	})
	t.Run("effects with 4 partitions", func(t *testing.T) {
		t.Parallel()
		sandbox.Full(t)
		runCases(t, service, 1, inPartitions(effectCases(), guardCases(), retryCases(), runtimeCases()))
	})
	t.Run("long checks", func(t *testing.T) {
		t.Parallel()
		sandbox.Full(t)
		runCases(t, service, 1, cases{"slow checks": eventBetweenSlowChecks},
			inPartitions(cases{"connections break": connectionsBreakDuringARetry}))
	})
}

type cases = map[string]func(*site)

// inPartitions returns the cases for a service with four partitions.
func inPartitions(lists ...cases) cases {
	all := cases{}
	for _, list := range lists {
		for name, play := range list {
			all[name] = func(s *site) {
				s.partitions = 4
				play(s)
			}
		}
	}
	return all
}

func runCases(t *testing.T, service program, concurrency int, lists ...cases) {
	for _, list := range lists {
		for name, play := range list {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				sandbox.LongExcept(t, "order and duplicates", "kill before the commit")
				s := newSite(t, service)
				s.concurrency = concurrency
				s.aggregate = "order-1"
				play(s)
			})
		}
	}
}

// effectCases run in all three languages.
func effectCases() cases {
	return cases{
		"order and duplicates":        orderAndDuplicates,
		"attempts":                    attempts,
		"dead letter comes again":     deadLetterComesAgain,
		"commands of relay":           commandsOfRelay,
		"kill before the commit":      killBeforeCommit,
		"kill after the commit":       killAfterCommit,
		"asynchronous commits":        asynchronousCommits,
		"failover":                    failover,
		"restart without the standby": restartWithoutStandby,
		"two sources":                 twoSources,
		"table without fingerprints":  tableWithoutFingerprints,
		"retry of another stream":     retryOfAnotherStream,
		"role without UPDATE":         roleWithoutUpdate,
		"dropped inbox":               droppedInbox,
	}
}

// causeCases are about the words of an error, in all three languages.
func causeCases() cases {
	return cases{
		"refused login":  refusedLogin,
		"missing grants": missingGrants,
	}
}

// guardCases are about effects, too, but Go has other rules for them, which package inbox tests.
func guardCases() cases {
	return cases{
		"mistakes":                     mistakes,
		"mistakes behind PgBouncer":    mistakesBehindPgBouncer,
		"timeouts":                     timeouts,
		"odd messages":                 oddMessages,
		"quoted values":                quotedValues,
		"unreadable header":            unreadableHeader,
		"frozen replica":               frozenReplica,
		"read-only database":           readOnlyDatabase,
		"deleted consumer":             deletedConsumer,
		"interrupted commit":           interruptedCommit,
		"start time":                   func(s *site) { startTime(s, placed) },
		"start time of two subjects":   func(s *site) { startTime(s, placed+" "+cancelled) },
		"prune":                        pruneWaitsForARepairsCopy,
		"planner's settings":           plannerSettings,
		"serializable role":            serializableRole,
		"old snapshot":                 oldSnapshot,
		"slow commit":                  slowCommit,
		"sessions behind a lock":       sessionsBehindALock,
		"sessions without the standby": sessionsWithoutStandby,
		"hanging replica yields":       hangingReplicaYields,
	}
}

// runtimeCases depend on the runtime's sockets and signals.
func runtimeCases() cases {
	return cases{
		"stop":                       stopFinishesTheEvent,
		"stop without servers":       stopWithoutServers,
		"stop in silence":            stopInSilence,
		"silent PostgreSQL":          silentPostgres,
		"silent PostgreSQL with TLS": silentPostgresWithTLS,
		"silence behind PgBouncer":   silenceBehindPgBouncer,
		"silent NATS":                silentNATS,
		"silent NATS with TLS":       silentNATSWithTLS,
	}
}

// retryCases are about a requested retry that fails or waits.
func retryCases() cases {
	return cases{
		"retry fails slowly":          retryFailsSlowly,
		"stop during a slow retry":    stopDuringASlowRetry,
		"stop ends a failed retry":    stopEndsAFailedRetry,
		"outage after a failed retry": outageAfterAFailedRetry,
		"later request for a retry":   laterRequestForARetry,
		"retry behind a lock":         retryBehindALock,
	}
}

// setupCases run only without concurrency.
func setupCases() cases {
	return cases{
		"consumer of the manual":    consumerOfTheManual,
		"default attempts":          defaultAttempts,
		"hung replica":              hungReplica,
		"new subject":               newSubject,
		"wrong arguments":           wrongArguments,
		"wrong tables":              wrongTables,
		"short column for ids":      shortColumnForIDs,
		"server without JetStream":  serverWithoutJetStream,
		"wrong consumers":           wrongConsumers,
		"table in a later schema":   tableInALaterSchema,
		"SQL_ASCII":                 func(s *site) { otherEncoding(s, "SQL_ASCII") },
		"LATIN1":                    func(s *site) { otherEncoding(s, "LATIN1") },
		"registration":              registration,
		"prune too early":           pruneTooEarly,
		"on ready":                  func(s *site) { onReady(s) },
		"on ready, async":           func(s *site) { onReady(s, "ASYNC=1") },
		"URL's function":            func(s *site) { urlFunction(s) },
		"URL's function, async":     func(s *site) { urlFunction(s, "ASYNC=1") },
		"URL's function hangs":      urlFunctionHangs,
		"log of a failure":          logOfAFailure,
		"default drains the queues": defaultDrainsQueues,
		"second delivery of a row":  secondDeliveryOfARow,
		"order of locks":            orderOfLocks,
		"refused claim":             refusedClaim,
		"late grant":                lateGrant,
		"refused search":            refusedSearch,
		"unordered events":          failureDelaysNoUnorderedEvent,
	}
}

// queueCases run only with concurrency.
func queueCases() cases {
	return cases{
		"aggregates run at once":   aggregatesRunAtOnce,
		"failing event":            failingEventKeepsItsRow,
		"slow login":               slowLoginAfterAFailure,
		"repeated attempt":         repeatedAttemptCountsOnce,
		"slow last attempt":        lastAttemptFailsSlowly,
		"dependent aggregates":     dependentAggregates,
		"failures stop the intake": failuresStopTheIntake,
		"full queues":              fullQueues,
		"retries come first":       retriesComeFirst,
		"rows of another stream":   rowsOfAnotherStream,
		"idle connections break":   idleConnectionsBreak,
		"max_waiting":              moreLoopsThanMaxWaiting,
		"wrong set-up":             wrongSetupForConcurrency,
	}
}

// partitionCases run only with partitions.
func partitionCases() cases {
	return cases{
		"partitions run at once": partitionsRunAtOnce,
		"stuck partition":        pruneWaitsForEachPartition,
		"too few connections":    fewerConnectionsThanPartitions,
		"leftovers":              leftoversOfAnotherNumber,
		"acks of one partition":  acksOfOnePartition,
		"refused update":         refusedUpdateOfTheNumber,
		"filters":                filtersOfPartitions,
		"concurrency":            concurrencyBesidePartitions,
	}
}
