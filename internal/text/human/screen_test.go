package human

import (
	"bytes"
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// The screen is never scrolled, and what is too long goes on in the next line.
func TestScreen(t *testing.T) {
	t.Parallel()
	var b bytes.Buffer
	s := &Screen{Out: &b, Size: func() (int, int, error) { return 0, 0, errors.New("no terminal") }}
	if width, height := s.Dimensions(); width != 80 || height != 24 {
		t.Errorf("%d x %d", width, height)
	}
	if err := s.Show("one\ntwo and more\n\nlast\n", 8, 4); err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff("\x1b[Hone\x1b[K\r\ntwo and \x1b[K\r\nmore\x1b[K\r\n\x1b[K\x1b[J", b.String()); d != "" {
		t.Error(d)
	}
	if d := cmp.Diff([]string{"ab\x1b[1;31mcd", "e\x1b[0mf"}, folded("ab\x1b[1;31mcde\x1b[0mf\n", 4)); d != "" {
		t.Error(d)
	}
}
