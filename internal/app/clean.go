package app

import (
	"regexp"
	"strings"

	"github.com/relay/relay/internal/text/typed"
	"github.com/relay/relay/outbox"
)

// syntax says which blanks, quotes and commas belong to the value of a setting.
type syntax int

const (
	plainSyntax   syntax = iota // outer blanks do not count, nor do quotes around a variable
	textSyntax                  // the same for a variable, but a flag is exact
	literalSyntax               // all counts but a final line end: secrets, and texts with a parser of their own
	nameSyntax                  // a name in the catalog, which an earlier release may have created with its quotes
	tableSyntax                 // double quotes are those of SQL
	columnSyntax                // part=name
	headerSyntax                // Name=text, and the text may contain commas
)

var (
	listItem   = regexp.MustCompile(`[^,\n]+`)
	tableItem  = regexp.MustCompile(`(?:"[^"]*"|[^,\n])+`)
	nextHeader = regexp.MustCompile(`[,\n][,\s]*("?[^\s,;/=]+ *=|$)`)
)

// fromFlag returns the value that the text of a flag stands for, cleaned as the setting's syntax allows. By default it
// trims the text, and turns another spelling or an alias of a choice into that choice. It never removes quotes: a shell
// has done that, so any that are left are meant.
func (s *setting) fromFlag(text string) string {
	switch s.syntax {
	case literalSyntax:
		return strings.TrimRight(text, "\r\n")
	case nameSyntax, textSyntax:
		return text
	case columnSyntax, headerSyntax:
		if name, value, ok := strings.Cut(text, "="); ok {
			if s.syntax == columnSyntax {
				name = strings.ToLower(name)
			}
			return typed.Trim(name) + "=" + typed.Trim(value)
		}
	default:
	}
	text = typed.Trim(text)
	for _, choice := range s.choices {
		if strings.EqualFold(text, choice) || choice == s.aliases[strings.ToLower(text)] {
			return choice
		}
	}
	return text
}

// fromVariable returns the values that the text of an environment variable stands for: unquoted, split if the setting
// is repeatable, and cleaned like a flag. A text without any value gives one empty string.
func (s *setting) fromVariable(text string) (values []string) {
	text = s.unquote(text)
	if !s.repeat {
		return []string{s.fromFlag(text)}
	}
	for _, item := range s.items(text) {
		item = s.fromFlag(s.unquote(item))
		if item != "" {
			values = append(values, item)
		}
	}
	if values == nil {
		return []string{""}
	}
	return values
}

// unquote removes the quotes around the value of a variable, unless the setting's syntax gives them a meaning. A single
// table such as "Outbox" keeps them, because they are those of SQL.
func (s *setting) unquote(text string) string {
	switch s.syntax {
	case literalSyntax:
		return text
	case nameSyntax:
		return typed.Trim(text)
	case tableSyntax:
		if _, err := outbox.ParseTable(typed.Trim(text)); err == nil && !strings.Contains(text, ",") {
			return text
		}
	default:
	}
	return typed.Unquote(text)
}

// items splits the variable of a repeatable setting at commas and line ends. A comma stays inside a table's quoted
// name, and inside a header's text: A=x,y,B=z has the items A=x,y and B=z.
func (s *setting) items(list string) (items []string) {
	switch s.syntax {
	case tableSyntax:
		return tableItem.FindAllString(list, -1)
	case headerSyntax:
		start := 0
		for _, at := range nextHeader.FindAllStringSubmatchIndex(list, -1) {
			items = append(items, list[start:at[0]])
			start = at[2] // where the next header's name begins
		}
		return append(items, list[start:])
	default:
		return listItem.FindAllString(list, -1)
	}
}

// doubt returns why a valid value is probably not what was meant, or "". That is only a warning, because releases have
// accepted such values. Secrets, settings without a variable and literal ones are not checked.
func (s *setting) doubt(value string) string {
	quoted := typed.Unquote(value) != typed.Trim(value)
	switch {
	case s.hides(value), s.env == nil, s.syntax == literalSyntax:
	case strings.Contains(value, " #") && s.given == nil: // it is from a variable, perhaps out of an env file
		return "the # and what follows are part of the value: put a comment on a line of its own"
	case strings.Contains(value, "${"):
		return "the $ is literal: relay expands no variables, and a column is written {name}"
	case quoted && s.syntax == tableSyntax:
		if strings.Contains(value, ".") { // otherwise these are the ordinary quotes of SQL
			return "in quotes this is one table of schema public, with a dot in its name: remove them for schema.table"
		}
	case quoted:
		return "the quotes are part of the value"
	}
	return ""
}
