package clients

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// Sockets, cancellations and modules differ between runtimes, so each gets the cases about silence, stops and bundles.
func TestRuntimes(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	for _, interpreter := range sandbox.Runtimes(t) {
		kind := filepath.Base(interpreter)
		version := strings.TrimSpace(strings.TrimPrefix(harness.Execute(t, ".", interpreter, "--version"), "Python"))
		t.Run(kind+" "+version, func(t *testing.T) {
			t.Parallel()
			switch kind {
			case "python3":
				runCases(t, python(t, "testdata/service.py").runBy(interpreter), 1, runtimeCases())
				onSite(t, "cancellations", python(t, "testdata/cancelled.py").runBy(interpreter), cancellations)
			case "node":
				playJavaScript(t, interpreter, "npx esbuild", "--test")
			case "bun":
				playJavaScript(t, interpreter, "bun build", "test", "--timeout=600000") // by default a test has 5 s
			default:
				t.Fatalf("%s names %s: want python3, node or bun", sandbox.RuntimesEnv, interpreter)
			}
		})
	}
}

func (p program) runBy(interpreter string) program {
	p.interpreter = interpreter
	return p
}

func playJavaScript(t *testing.T, interpreter, bundler string, testArguments ...string) {
	runCases(t, typescript(t, "testdata/service.mts").runBy(interpreter), 1, runtimeCases())
	playBundles(t, typescript(t, "testdata/application.mts").runBy(interpreter))

	orms := typescript(t, "testdata/orms.mts", "testdata/orms.prisma").runBy(interpreter)
	playWithSecondPG(t, bundleWithSecondPG(t, orms))

	example := prismaExample(t).runBy(interpreter)
	playPrismaExample(t, bundleByThePage(t, example, bundler))
	onSite(t, "unit test", example, func(s *site) {
		passesItsUnitTest(s, append(testArguments, "./shipping_prisma.test.mjs")...)
	})
}
