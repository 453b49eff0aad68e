package checkup

import (
	"regexp"
	"slices"
	"strings"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/internal/text/sqlfix"
)

// plugins judges the list of allowed output plugins. A team that adds its own plugin replaces the default, and can
// leave pgoutput out.
func (j *postgresJudge) plugins() {
	if j.OutputPlugins == nil {
		return
	}
	allowed := splitList(*j.OutputPlugins)
	if slices.Contains(allowed, "pgoutput") {
		return
	}
	j.Add(finding.Fail, "output_plugin", finding.ReplicationRefused, j.allowPlugins(append(allowed, "pgoutput")),
		"output_plugin_libraries is %q: the server refuses pgoutput, through which relay reads the slot", *j.OutputPlugins)
}

// allowPlugins returns the fix that sets output_plugin_libraries to names. For ALTER SYSTEM each name is a literal of
// its own, because it would take a single string for one name, commas included.
func (j *postgresJudge) allowPlugins(names []string) string {
	if j.Provider != "" {
		return j.Provider.Set("output_plugin_libraries", strings.Join(names, ","))
	}
	literals := make([]string, len(names))
	for i, name := range names {
		literals[i] = quote.SQL(name)
	}
	alter := "ALTER SYSTEM SET output_plugin_libraries = " + strings.Join(literals, ", ") + ";"
	return sqlfix.Noted(alter+" SELECT pg_reload_conf();", sqlfix.AsSuperuser)
}

var listItem = regexp.MustCompile(`"((?:[^"]|"")*)"|([^,\s]+)`)

// splitList returns the items of a setting that is a list. An item may be in double quotes.
func splitList(setting string) (items []string) {
	for _, match := range listItem.FindAllStringSubmatch(setting, -1) {
		items = append(items, strings.ReplaceAll(match[1], `""`, `"`)+match[2])
	}
	return items
}
