package human

import (
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

var (
	// label is what introduces a line to type.
	label      = regexp.MustCompile(`^ *(try: |next: |in psql: )?`)
	bullet     = regexp.MustCompile(`^ *(- )?`)
	sqlComment = regexp.MustCompile(`^(.*;)  (-- [^']*)$`)
	colourCode = regexp.MustCompile("\x1b\\[[0-9;]*m")
	word       = regexp.MustCompile(` *[^ ]+`)
)

// Flow fits a text to a terminal, which would otherwise break it inside words. Sentences are broken at blanks. A
// command or a statement stays whole, so that it can be pasted; only its comment moves to the next line.
func (p OutputStyle) Flow(text string) string {
	if p.Width == 0 {
		return text
	}
	lines := strings.Split(text, "\n")
	inStatement := false // an earlier line has begun an SQL statement, and no semicolon or empty line has ended it
	for i, line := range lines {
		lead := label.FindString(line)
		rest := line[len(lead):]
		isSQL := inStatement || IsSQL(rest)
		switch {
		case width(line) <= p.Width:
		case isSQL || Typed(rest):
			lines[i] = p.moveComment(lead, rest)
		default:
			lines[i] = p.Hang(line, hangOf(line))
		}
		inStatement = isSQL && rest != "" && !strings.Contains(rest, ";")
	}
	return strings.Join(lines, "\n")
}

// Holds reports whether no line of a text is too wide for the terminal.
func (p OutputStyle) Holds(text string) bool {
	return p.Width == 0 || !slices.ContainsFunc(strings.Split(text, "\n"), func(line string) bool { return width(line) > p.Width })
}

// hangOf returns the indent for the rest of a sentence: below the text of a list item, and otherwise a little to the
// right.
func hangOf(line string) int {
	lead := bullet.FindString(line)
	if strings.HasSuffix(lead, "- ") {
		return len(lead)
	}
	return len(lead) + 2
}

// moveComment keeps a command or a statement whole, and wraps its trailing comment onto the lines below. Each of them
// begins with the comment's sign, # or --, so that all can be pasted. lead is the indent and label before the command.
func (p OutputStyle) moveComment(lead, typed string) string {
	command, comment := cutComment(typed)
	if comment == "" {
		return lead + typed
	}
	sign, words, _ := strings.Cut(comment, " ")
	margin := "\n" + strings.Repeat(" ", len(lead)) + sign + " "
	room := p.Width - (len(margin) - len("\n"))
	return lead + command + margin + strings.Join(Wrap(words, max(room, leastWidth)), margin)
}

// cutComment splits a relay command or an SQL statement from its trailing comment, which keeps its sign; "" for none.
func cutComment(typed string) (command, comment string) {
	if calls := Invocations(typed); calls != nil {
		end := calls[len(calls)-1].End
		return typed[:end], strings.TrimSpace(typed[end:])
	}
	if m := sqlComment.FindStringSubmatch(typed); m != nil {
		return m[1], m[2]
	}
	return typed, ""
}

// leastWidth is the room that a text gets however far it is indented.
const leastWidth = 20

// Hang breaks one line at blanks to fit the terminal, and indents the lines that follow. It keeps the line's own
// spacing and colours. A Width of 0 means that there is no terminal, and the line stays whole.
func (p OutputStyle) Hang(line string, indent int) string {
	if p.Width == 0 {
		return line
	}
	var b strings.Builder
	used := 0 // columns of the present line
	limit := max(p.Width, indent+leastWidth)
	for _, next := range word.FindAllString(line, -1) { // each word with the blanks before it
		hasText := used > indent // otherwise a break would gain no room
		if hasText && used+width(next) > limit {
			next = strings.Repeat(" ", indent) + strings.TrimLeft(next, " ")
			used = 0
			b.WriteByte('\n')
		}
		b.WriteString(next)
		used += width(next)
	}
	return b.String()
}

// width returns the columns that a text takes. Colour codes take none.
func width(text string) int { return utf8.RuneCountInString(colourCode.ReplaceAllString(text, "")) }
