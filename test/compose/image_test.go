package compose_test

import (
	"go/version"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

func dockerfile(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, "Dockerfile"))
	if err != nil {
		t.Fatal(err)
	}
	return strings.ReplaceAll(string(text), "\\\n", " ")
}

// output runs a program at the top of the repository and returns its standard output; it must succeed.
func output(t *testing.T, program string, args, env []string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir = root
	cmd.Env = append(os.Environ(), env...)
	var stdout, stderr strings.Builder
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		t.Fatalf("%s %s: %v\n%s%s", program, strings.Join(args, " "), err, stdout.String(), stderr.String())
	}
	return stdout.String()
}

// module returns the version of a module that the build uses, without its v.
func module(t *testing.T, path string) string {
	t.Helper()
	return strings.TrimPrefix(strings.TrimSpace(output(t, "go", []string{"list", "-m", "-f", "{{.Version}}", path}, nil)), "v")
}

const builtFile = "/out/relay"

// sources lists the files that go build reads in this repository. It looks at each of them and at its folder, so that go test
// takes a run from its cache only if none has changed: what a child process reads it does not see.
func sources(t *testing.T) []string {
	t.Helper()
	top, err := filepath.Abs(root)
	if err != nil {
		t.Fatal(err)
	}
	const files = `{{with .Module}}{{if .Main}}{{range $.GoFiles}}{{$.Dir}}/{{.}}
{{end}}{{range $.EmbedFiles}}{{$.Dir}}/{{.}}
{{end}}{{end}}{{end}}`
	paths := strings.Fields(output(t, "go", []string{"list", "-deps", "-f", files, "."}, nil))
	paths = append(paths, filepath.Join(top, "go.mod"), filepath.Join(top, "go.sum"))
	for i, path := range paths {
		for _, look := range []string{path, filepath.Dir(path)} {
			if _, err := os.Stat(look); err != nil {
				t.Fatal(err)
			}
		}
		if paths[i], err = filepath.Rel(top, path); err != nil {
			t.Fatal(err)
		}
	}
	return paths
}

// runLine returns the command of the Dockerfile's RUN instruction that contains a text.
func runLine(t *testing.T, text string) string {
	t.Helper()
	for line := range strings.Lines(dockerfile(t)) {
		if command, ok := strings.CutPrefix(strings.TrimSpace(line), "RUN "); ok && strings.Contains(command, text) {
			return command
		}
	}
	t.Fatalf("the Dockerfile does not run %s", text)
	return ""
}

// build runs the Dockerfile's own build line, with the output in a folder of the test. Unless the run is thorough it leaves out the
// flags with which Go would have to compile every dependency once more.
func build(t *testing.T, v string) string {
	t.Helper()
	line := runLine(t, "go build")
	if !strings.Contains(line, "-o "+builtFile+" ") {
		t.Fatalf("want a line that runs go build with -o %s, got %q", builtFile, line)
	}
	sources(t)
	binary := filepath.Join(t.TempDir(), "relay")
	line = strings.Replace(line, builtFile, binary, 1)
	if !sandbox.Thorough() {
		line = strings.NewReplacer("CGO_ENABLED=0 ", "", "-trimpath ", "").Replace(line)
	}
	output(t, "sh", []string{"-c", line}, []string{"VERSION=" + v})
	return binary
}

// The program that the Dockerfile builds knows its version and every command line of docker-compose.yml, and delivers events.
func TestImageRuns(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const want = "v1.2.3-test"
	binary := build(t, want)
	if got := output(t, binary, []string{"version"}, nil); !strings.Contains(got, want) {
		t.Errorf("built with VERSION=%s, relay version says %q", want, got)
	}
	t.Run("command lines", func(t *testing.T) { commandLines(t, binary) })
	t.Run("notices", func(t *testing.T) { notices(t, binary) })
	t.Run("up", func(t *testing.T) { up(t, binary) })
}

func TestImage(t *testing.T) {
	t.Parallel()
	text := dockerfile(t)
	images := regexp.MustCompile(`(?m)^FROM (?:--\S+ )?(\S+)`).FindAllStringSubmatch(text, -1)
	for _, image := range images {
		if image[1] != "scratch" && !pinned(image[1]) {
			t.Errorf("image %s is not pinned to a version", image[1])
		}
	}
	if len(images) < 2 || images[len(images)-1][1] != "scratch" {
		t.Errorf("want a build and then FROM scratch, got %q", images)
	}
	for _, line := range []string{"USER 65532:65532", `ENTRYPOINT ["/relay"]`, "COPY --from=build /src/LICENSE " + noticesFile + " /licenses/"} {
		if !strings.Contains(text, "\n"+line+"\n") {
			t.Errorf("no line %s", line)
		}
	}
	compiler := regexp.MustCompile(`golang:([0-9.]+)-`).FindStringSubmatch(text)
	if compiler == nil {
		t.Fatal("no golang image")
	}
	want := strings.TrimSpace(output(t, "go", []string{"list", "-m", "-f", "{{.GoVersion}}"}, nil))
	if version.Compare("go"+compiler[1], "go"+want) < 0 {
		t.Errorf("the image has Go %s, go.mod asks for %s", compiler[1], want)
	}
}

// The archives of a release have the same program as the image: same compiler, same flags.
func TestRelease(t *testing.T) {
	t.Parallel()
	image := dockerfile(t)
	archives := readFile(t, ".goreleaser.yaml")
	for _, flags := range []string{`CGO_ENABLED=0`, `-trimpath`, `"-s -w -X github.com/relay/relay/internal/app.version=${VERSION}"`} {
		if !strings.Contains(image, flags) || !strings.Contains(archives, strings.ReplaceAll(flags, "${VERSION}", "v{{ .Version }}")) {
			t.Errorf("Dockerfile and .goreleaser.yaml do not both build with %s", flags)
		}
	}
}

// The Dockerfile has the only pin of Go, so one update by Dependabot changes the image, the archives and CI.
func TestGoIsPinnedOnce(t *testing.T) {
	t.Parallel()
	workflows, err := filepath.Glob(filepath.Join(root, ".github/workflows/*.yml"))
	if err != nil || len(workflows) == 0 {
		t.Fatalf("no workflows: %v", err)
	}
	for _, path := range workflows {
		name := ".github/workflows/" + filepath.Base(path)
		workflow := readFile(t, name)
		if strings.Contains(workflow, "go-version:") || !strings.Contains(workflow, "uses: ./.github/actions/go\n") {
			t.Errorf("%s does not get its Go from .github/actions/go", name)
		}
	}
	if !strings.Contains(readFile(t, ".github/dependabot.yml"), "package-ecosystem: docker\n") {
		t.Error("Dependabot does not update the Dockerfile")
	}

	script := regexp.MustCompile(`run: (.*)`).FindStringSubmatch(readFile(t, ".github/actions/go/action.yml"))
	if script == nil {
		t.Fatal("the action runs no script")
	}
	outputs := filepath.Join(t.TempDir(), "outputs")
	output(t, "sh", []string{"-c", script[1]}, []string{"GITHUB_OUTPUT=" + outputs})
	written, err := os.ReadFile(outputs)
	if err != nil {
		t.Fatal(err)
	}
	pin := strings.TrimPrefix(strings.TrimSpace(string(written)), "version=")
	if !strings.Contains(dockerfile(t), " golang:"+pin+"-") {
		t.Errorf("the action installs Go %q, which is not the Dockerfile's", pin)
	}
}

func readFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// TestBuildContext looks whether .dockerignore, which names what may go into the build, lets in all that the build reads.
func TestBuildContext(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile(filepath.Join(root, ".dockerignore"))
	if err != nil {
		t.Fatal(err)
	}
	var allowed []string
	for line := range strings.Lines(string(text)) {
		if path, ok := strings.CutPrefix(strings.TrimSpace(line), "!"); ok {
			allowed = append(allowed, path)
		}
	}
	read := append(sources(t), "LICENSE", noticesScript)
	for _, path := range read {
		if !slices.ContainsFunc(allowed, func(a string) bool { return path == a || strings.HasPrefix(path, a+"/") }) {
			t.Errorf("%s is read by the build but .dockerignore keeps it out", path)
		}
	}
}
