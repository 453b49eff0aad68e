package mutant

import (
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

// Each of the consumer's invariants has a test in the quick run that passes, and fails with a fault that breaks the
// invariant.
func TestInboxInvariantsCatchMutants(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	tests := buildInboxTests(t)
	for _, c := range []struct {
		invariant, fault, proof string
		text                    string // of the failure
	}{
		{"I16", "ack-before-hold", "TestFailedWriteLosesNoEvent", "I16: of 3 events"},
		{"I16", "unguarded-batch", "TestGuardOfABatchOnEachPath", "has the effects"},
		{"I16", "ack-before-disk", "TestAckFollowsACommitThatWaitsForTheDisk", "I16: the commits"},
		{"I16", "ack-before-standby", "TestAckFollowsACommitThatWaitsForTheStandby", "I16: a duplicate"},
		{"I17", "sqlstate-proves-rollback", "TestCommitLosesItsServerBehindPgBouncer", "the handler has committed"},
		{"I18", "paused-lane-is-held", "TestPausedLanesKeepTheirRest", "handed out during the pause"},
		{"I18", "one-count-ends-all-pauses", "TestEachMissedDeliveryIsFollowedByACount", "pauses are left"},
		{"I19", "first-look-counts", "TestSuccessorFindsTheNoteOfALiveReplica", "a crash is counted"},
		{"I20", "eviction-counts", "TestEvictionIsNoFailure", "is dead"},
		{"I20", "shutdown-counts", "TestOutageDuringACommitDoesNotCount", "event e0: failed"},
	} {
		t.Run(c.invariant+"/"+c.fault, func(t *testing.T) {
			t.Parallel()
			if out, err := tests.runQuick(t, c.proof, ""); err != nil {
				t.Fatalf("without the fault: %v\n%s", err, out)
			}
			if out, err := tests.runQuick(t, c.proof, c.fault); err == nil || !strings.Contains(out, c.text) {
				t.Errorf("with the fault: %v, want a failure with %q:\n%s", err, c.text, out)
			}
		})
	}
}

// inboxTests is the program that runs the tests of package inbox, with all faults compiled in.
type inboxTests struct {
	program string
	dir     string // of the package
	names   []string
}

func buildInboxTests(t *testing.T) inboxTests {
	t.Helper()
	root, err := Repository(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	bugs, err := ReadDir("testdata/mutants", "inbox")
	if err != nil {
		t.Fatal(err)
	}
	program, err := bugs[0].BuildTests(t.Context(), root, t.TempDir(), "./inbox")
	if err != nil {
		t.Fatal(err)
	}
	list, err := exec.CommandContext(t.Context(), program, "-test.list=^(Test|Example|Fuzz)").Output()
	if err != nil {
		t.Fatal(err)
	}
	return inboxTests{program: program, dir: filepath.Join(root, "inbox"), names: strings.Fields(string(list))}
}

// runQuick runs what the quick run has of one test, and returns the output. It skips the other tests, because -run would
// also select the cases of the longer runs.
func (tests inboxTests) runQuick(t *testing.T, name, fault string) (string, error) {
	t.Helper()
	others := slices.DeleteFunc(slices.Clone(tests.names), func(other string) bool { return other == name })
	cmd := exec.CommandContext(t.Context(), tests.program, "-test.skip=^("+strings.Join(others, "|")+")$")
	cmd.Dir = tests.dir
	cmd.Env = append(sandbox.QuickEnviron(), "MUTANT="+fault)
	out, err := cmd.CombinedOutput()
	return string(out), err
}
