package deploy

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// systemdBlock returns the first code block of the manual's systemd section that has the text.
func systemdBlock(t *testing.T, text string) string {
	t.Helper()
	page, err := os.ReadFile("../docs/deploying.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "\n## systemd\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, block := range regexp.MustCompile("(?s)```\\w*\n(.*?)```").FindAllStringSubmatch(section, -1) {
		if strings.Contains(block[1], text) {
			return block[1]
		}
	}
	t.Fatalf("the systemd section of docs/deploying.md has no block with %q", text)
	return ""
}

// systemd skips a line with "export", and the unit's dynamic user cannot read root's password files.
func TestManualsEnvironmentFileSuitsTheUnit(t *testing.T) {
	t.Parallel()
	assignment := regexp.MustCompile(`^[A-Z_]+='[^']*'\n$`)
	passwordFile := regexp.MustCompile(`(?i)passfile|password_file`)
	for line := range strings.Lines(systemdBlock(t, "DATABASE_URL=")) {
		if !assignment.MatchString(line) {
			t.Errorf("%q is not one quoted assignment", line)
		}
		if passwordFile.MatchString(line) {
			t.Errorf("%q names a password file, which belongs into the drop-in", line)
		}
	}
}

func TestManualsEnvironmentFileHasTheChecklistsFlags(t *testing.T) {
	t.Parallel()
	checklist, err := os.ReadFile("../docs/production.md")
	if err != nil {
		t.Fatal(err)
	}
	command := regexp.MustCompile(`(?m)^relay run .*`).FindString(string(checklist))
	flags := regexp.MustCompile(`--(\S+) (\S+)`).FindAllStringSubmatch(command, -1)
	if len(flags) == 0 {
		t.Fatal("the checklist has no relay run with flags")
	}
	file := systemdBlock(t, "DATABASE_URL=")
	for _, flag := range flags {
		variable := "RELAY_" + strings.ToUpper(strings.ReplaceAll(flag[1], "-", "_"))
		if want := variable + "='" + flag[2] + "'\n"; !strings.Contains(file, want) {
			t.Errorf("relay.env lacks %q", want)
		}
	}
}

// systemd removes its copies of the credentials when the unit stops, which is when a repair is needed.
func TestManualsShellHasTheOriginalOfEachCredential(t *testing.T) {
	t.Parallel()
	shell := systemdBlock(t, "systemd-run ")
	if !strings.Contains(shell, " --property=EnvironmentFile=/etc/relay/relay.env ") {
		t.Errorf("the shell lacks the unit's environment file: %s", shell)
	}
	dropIn := systemdBlock(t, "LoadCredential=")
	for _, credential := range regexp.MustCompile(`LoadCredential=(.+):(.+)`).FindAllStringSubmatch(dropIn, -1) {
		name, original := credential[1], credential[2]
		variable := regexp.MustCompile(`Environment=(\w+)=/run/credentials/relay\.service/` + regexp.QuoteMeta(name) + `\n`).FindStringSubmatch(dropIn)
		if variable == nil {
			t.Fatalf("no variable of the drop-in names the credential %s", name)
		}
		if want := " --setenv=" + variable[1] + "=" + original; !strings.Contains(shell, want) {
			t.Errorf("the shell lacks%s", want)
		}
	}
}
