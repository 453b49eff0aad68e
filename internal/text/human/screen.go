package human

import (
	"io"
	"strings"
)

// Screen is a terminal whose whole content is replaced at each update.
type Screen struct {
	Out  io.Writer
	Size func() (width, height int, err error)
}

// Open switches to the alternate screen.
func (s *Screen) Open() error {
	_, err := io.WriteString(s.Out, "\x1b[?1049h\x1b[?25l") // the alternate screen, no cursor
	return err
}

// Close switches back.
func (s *Screen) Close() { _, _ = io.WriteString(s.Out, "\x1b[?25h\x1b[?1049l") }

// Dimensions returns the present size of the terminal.
func (s *Screen) Dimensions() (width, height int) {
	width, height, err := s.Size()
	if err != nil || width < 20 || height < 2 {
		return 80, 24
	}
	return width, height
}

// Show writes as much of the text as fits, over the previous one. It moves the cursor home (ESC [H), and erases the
// rest of each line (ESC [K) and of the screen (ESC [J).
func (s *Screen) Show(text string, width, height int) error {
	b := &strings.Builder{}
	b.WriteString("\x1b[H")
	lines := folded(text, width)
	for i, line := range lines[:min(len(lines), height)] {
		if i > 0 {
			b.WriteString("\r\n")
		}
		b.WriteString(line + "\x1b[K")
	}
	b.WriteString("\x1b[J")
	_, err := io.WriteString(s.Out, b.String())
	return err
}

// folded returns the lines of a text and breaks long ones. Colour codes take no room.
func folded(text string, width int) []string {
	var all []string
	for line := range strings.Lines(text) {
		b := &strings.Builder{}
		used := 0
		inColourCode := false // from an ESC to the next m
		for _, r := range strings.TrimSuffix(line, "\n") {
			if inColourCode || r == '\x1b' {
				b.WriteRune(r)
				inColourCode = r != 'm'
				continue
			}
			if used == width {
				all = append(all, b.String())
				used = 0
				b.Reset()
			}
			b.WriteRune(r)
			used++
		}
		all = append(all, b.String())
	}
	return all
}
