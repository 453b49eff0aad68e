package app

import (
	"log/slog"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/typed"
)

const envPrefix = "RELAY_"

func parseEnviron(environ []string) map[string]string {
	env := make(map[string]string, len(environ))
	for _, entry := range environ {
		if name, value, ok := strings.Cut(entry, "="); ok {
			env[typed.Trim(name)] = value // the first line of an env file may have a BOM
		}
	}
	return env
}

// orchestrated matches the variables that Kubernetes sets in every container for a service called relay or
// relay-something.
const orchestrated = `^RELAY(_[A-Z0-9_]+)?_(SERVICE_HOST|SERVICE_PORT(_[A-Z0-9_]+)?|` +
	`PORT(_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)?)$`

// warnUnknown logs the RELAY_* variables that no command reads: otherwise a misspelt variable would leave its setting
// at the default in silence. known are the names that any command reads.
func warnUnknown(log *slog.Logger, env map[string]string, known []string) {
	kubernetes := regexp.MustCompile(orchestrated)
	for _, name := range slices.Sorted(maps.Keys(env)) {
		if !strings.HasPrefix(name, envPrefix) || slices.Contains(known, name) {
			continue
		}
		setByKubernetes := name == "RELAY_PORT" || kubernetes.MatchString(name) // for a service called relay
		forTests := strings.HasPrefix(name, "RELAY_SANDBOX_") || strings.HasPrefix(name, "RELAY_TEST_")
		if setByKubernetes || forTests {
			continue
		}
		attrs := []any{"code", finding.SettingUnknown, "name", name}
		near := nearest(name, known)
		if bare := strings.TrimPrefix(name, envPrefix); slices.Contains(known, bare) {
			near = bare // RELAY_NATS_URL: the variable has the name that the nats CLI uses
		}
		if near != "" {
			attrs = append(attrs, "did_you_mean", near)
		}
		log.Warn("an environment variable is ignored: relay has no setting of this name", attrs...)
	}
}
