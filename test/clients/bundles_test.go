package clients

import (
	"path/filepath"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// requireBanner lets pg and the NATS client load the modules of Node.js from an ES module.
const requireBanner = `--banner:js=import { createRequire } from "node:module"; const require = createRequire(import.meta.url);`

// nodeTool runs a program of the packages for Node.js, and returns its output.
func nodeTool(t *testing.T, dir, name string, args ...string) string {
	t.Helper()
	return harness.Execute(t, dir, filepath.Join(sandbox.NodeModules(t), ".bin", name), args...)
}

func esbuild(t *testing.T, service program, bundle string, flags ...string) program {
	t.Helper()
	nodeTool(t, ".", "esbuild", append(flags, "--bundle", "--platform=node", "--outfile="+bundle, service.script)...)
	return program{interpreter: service.interpreter, script: bundle}
}

func TestBundles(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	playBundles(t, typescript(t, "testdata/application.mts"))
}

// playBundles runs each kind of bundle in a folder without the package, on a database without the inbox's tables.
func playBundles(t *testing.T, service program) {
	for name, bundle := range map[string]program{
		"CommonJS":  esbuild(t, service, filepath.Join(t.TempDir(), "bundle.cjs"), "--minify"),
		"ES module": esbuild(t, service, filepath.Join(t.TempDir(), "bundle.mjs"), "--format=esm", requireBanner),
		"ES module without the drivers": esbuild(t, service, filepath.Join(sandbox.NodeFolder(t), "bundle.mjs"),
			"--format=esm", "--external:pg", "--external:@nats-io/*"),
	} {
		onSite(t, name, bundle, func(s *site) {
			s.replica(`OPTIONS={"attempts": 600}`)
			s.expectOutcomes(outcomes{"works": takesEffect, "wraps the error": "PermanentError"})
		})
	}
}

// With two classes, serve would try an event again for which a module of the other kind has thrown PermanentError.
func TestImportAndRequireGiveOnePermanentError(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	dir := installTarball(t)
	save(t, filepath.Join(dir, "required.cjs"), `module.exports = require("relay-inbox").PermanentError;`)
	both := program{interpreter: "node", script: filepath.Join(dir, "both.mjs")}
	save(t, both.script, `import assert from "node:assert";
		import { PermanentError } from "relay-inbox";
		import required from "./required.cjs";
		assert.strictEqual(required, PermanentError);`)
	harness.Execute(t, dir, "node", both.script)
	harness.Execute(t, dir, "node", esbuild(t, both, filepath.Join(t.TempDir(), "both.cjs")).script)

	save(t, filepath.Join(dir, "package.json"), `{}`)
	save(t, filepath.Join(dir, "jest.test.js"), `test("loads", () => expect(require("./required.cjs").name).toBe("PermanentError"));`)
	nodeTool(t, dir, "jest", "--cacheDirectory", t.TempDir())
}
